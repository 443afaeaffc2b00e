package app

import (
	"context"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/test/support/terminal"
)

func TestOnlyTheCountedGroupsAreCleared(t *testing.T) {
	person, program := terminal.Open(t)
	group := func(name string, refused int64, members int) api.ShareGroup {
		return api.ShareGroup{Name: name, ShareBacklog: api.ShareBacklog{Refused: refused}, MemberCount: members}
	}
	cleared := make(chan string, 4)
	counted := []api.ShareGroup{group("grows", 1, 0), group("lives", 1, 1), group("returns", 1, 0), group("same", 1, 0)}
	later := map[string]api.ShareGroup{
		"grows": group("grows", 2, 0), "lives": group("lives", 1, 0), "returns": group("returns", 1, 1), "same": group("same", 1, 0),
	}
	run := verbsWith(t, program, func(o *api.Operations) {
		o.ListShares = func(context.Context, api.ShareQuery) (api.Page[api.ShareGroup], error) {
			_, err := person.WriteString("3\n")
			return api.Page[api.ShareGroup]{Items: counted}, err
		}
		o.ShowShare = func(_ context.Context, name string) (api.ShareGroup, error) { return later[name], nil }
		o.DiscardShareRefused = func(_ context.Context, q api.ShareSelection) (connector.Moved, error) {
			cleared <- q.Name
			return connector.Moved{Messages: 1}, nil
		}
	})
	out, errs, code := run("share", "refused", "--clear", "--ended")
	if code != 0 || !strings.Contains(errs, "would discard 3 messages") || len(cleared) != 1 || <-cleared != "same" {
		t.Errorf("exit code %d: %s%s", code, errs, out)
	}
}
