package fsm

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestOnlyMembershipNeedsNoLevel(t *testing.T) {
	cert := func(kind string) *logpb.Item {
		return &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{Kind: kind}}}
	}
	token := func(put *logpb.TokenPut) *logpb.Item { return &logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: put}} }
	for item, want := range map[*logpb.Item]uint32{
		{Kind: &logpb.Item_MemberPut{}}:                       0,
		{Kind: &logpb.Item_MemberRemove{}, By: new(logpb.By)}: 0,
		{Kind: &logpb.Item_TokenSpend{}}:                      0,
		token(&logpb.TokenPut{}):                              0,
		cert(CertKindListener):                                0,
		{Kind: &logpb.Item_Progress{}}:                        0,
		cert(CertKindNode):                                    0,

		token(&logpb.TokenPut{Enrolment: new(logpb.Enrolment)}):                  MinLevel,
		{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Recovered: true}}}: MinLevel,
		cert("client"):                   MinLevel,
		{Kind: &logpb.Item_Publish{}}:    MinLevel,
		{Kind: &logpb.Item_UserPut{}}:    MinLevel,
		{Kind: &logpb.Item_SettingPut{}}: MinLevel,
	} {
		if got := LevelOf(item); got != want {
			t.Errorf("%T %v needs level %d, want %d", item.Kind, item, got, want)
		}
	}
}
