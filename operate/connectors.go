package operate

import (
	"cmp"
	"context"
	"maps"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/admin/connector"
	"github.com/mqcluster/mqcluster/connect"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func (op *Operator) SetConnector(ctx context.Context, q connector.Request) (admin.Change, error) {
	if q.IfAbsent && op.store.Connectors()[q.Name] != nil {
		return admin.Change{NotApplied: []string{}}, nil
	}
	item, err := op.connectors.Item(ctx, q)
	if err != nil {
		return admin.Change{}, err
	}
	return op.change(ctx, item)
}

func (op *Operator) RemoveConnector(ctx context.Context, name string) (admin.Change, error) {
	if op.store.Connectors()[name] == nil {
		return admin.Change{}, connect.NoSuch(name)
	}
	return op.change(ctx, &logpb.Item{Kind: &logpb.Item_ConnectorRemove{ConnectorRemove: &logpb.ConnectorRemove{Name: name}}})
}

func (op *Operator) ListConnectors(ctx context.Context) (l connector.List, err error) {
	_, told := op.survey(ctx)
	l.Items, err = op.connectorStates(told)
	return l, err
}

func (op *Operator) ShowConnector(ctx context.Context, name string) (connector.State, error) {
	all, err := op.ListConnectors(ctx)
	for _, c := range all.Items {
		if c.Name == name {
			return c, nil
		}
	}
	return connector.State{}, cmp.Or(err, connect.NoSuch(name))
}

func (op *Operator) connectorStates(told []nodeStatus) ([]connector.State, error) {
	runs := map[string]connector.Run{}
	for _, t := range told {
		maps.Copy(runs, t.Connectors)
	}
	return op.connectors.States(runs)
}
