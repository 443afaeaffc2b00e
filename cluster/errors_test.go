package cluster

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestCodesCrossTheMesh(t *testing.T) {
	sent := fault.As(fault.Invalid, fmt.Errorf("row 2: %w", fault.UserExists.New("ann")))
	up := map[string]http.Handler{"no-code" + mesh.ProtoControl: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusConflict, map[string]string{"error": "it exists"})
	})}
	var rpc *RPC[None, None]
	for _, node := range []string{"n1", "n2"} {
		c := New(node, &fakeLog{node: node}, &fakeState{}, fakeNet{node, up})
		rpc = Serve(c, "/v1/fail", func(context.Context, None) (None, error) { return None{}, sent })
	}
	for node, want := range map[string]error{"n1": sent, "no-code": &fault.Error{Kind: fault.Conflict, Msg: "it exists"}} {
		if _, err := rpc.CallNode(t.Context(), node, None{}); !reflect.DeepEqual(err, want) {
			t.Errorf("%s: got %#v, want %#v", node, err, want)
		}
	}
}

type auditLog struct {
	fakeLog
	put *logpb.AuditPut
}

func (l *auditLog) Propose(_ context.Context, item *logpb.Item) (fsm.Result, error) {
	l.put = item.GetAuditPut()
	return fsm.Result{}, nil
}

func TestAuditProposesCodes(t *testing.T) {
	exists := fault.UserExists.New("MQE1.SECRET")
	for _, c := range []struct {
		err  error
		want *logpb.AuditPut
	}{
		{exists, &logpb.AuditPut{Outcome: "user_exists", Code: "user_exists", Args: fault.Args{"name": "MQE1.[hidden]"}}},
		{fault.Errorf(fault.Invalid, "too long"), &logpb.AuditPut{Outcome: "too long", Code: "invalid"}},
		{nil, &logpb.AuditPut{}},
	} {
		log := &auditLog{}
		state := &fakeState{members: []*logpb.Member{{Node: "n1", Level: fsm.Level}}, reached: fsm.Level}
		c.want.By = &logpb.By{Actor: "jo"}
		if err := New("n1", log, state, nil).Audit(t.Context(), c.want.By, c.err); err != nil || !proto.Equal(log.put, c.want) {
			t.Errorf("proposed %v (%v), want %v", log.put, err, c.want)
		}
	}
}
