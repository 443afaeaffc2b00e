package connect

import (
	"context"
	"errors"

	"github.com/mqcluster/mqcluster/connect/mapping"
	"github.com/mqcluster/mqcluster/connect/sink"
	"github.com/mqcluster/mqcluster/connect/spec"
)

// mapped is a sink.Target that maps messages on their way to another.
type mapped struct {
	sink.Target
	mapper *mapping.Mapper
}

// withMapping puts the mapping of a connector, if it has one, before its target.
func (r *runner) withMapping(s *spec.Spec, target sink.Target) (sink.Target, error) {
	if s.Mapping() == nil {
		return target, nil
	}
	mapper, err := mapping.Compile(s.Mapping())
	if err != nil {
		target.Close()
		return nil, err
	}
	return &mapped{Target: target, mapper: mapper}, nil
}

// Write implements sink.Target.
func (t *mapped) Write(ctx context.Context, batch []sink.Message) error {
	each := make(sink.Outcomes, len(batch))
	var passed []sink.Message
	var places []int
	for i, m := range batch {
		out, rejected := t.mapper.Map(mapping.Input{Message: &m.Message, Received: m.Time})
		if rejected != nil {
			each[i] = &sink.Unfit{Reason: rejected.Error()}
		} else if m.Rows = out.Rows; !out.Filtered {
			passed, places = append(passed, m), append(places, i)
		} else {
			each[i] = sink.ErrFiltered
		}
	}
	if len(passed) == 0 {
		return each
	}
	err := t.Target.Write(ctx, passed)
	theirs, is := errors.AsType[sink.Outcomes](err)
	if len(passed) == len(batch) || err != nil && !is {
		return err
	}
	for i, outcome := range theirs {
		each[places[i]] = outcome
	}
	return each
}
