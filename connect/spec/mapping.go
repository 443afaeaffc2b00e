package spec

import (
	"errors"

	"github.com/mqcluster/mqcluster/connect/mapping"
)

// Mapping returns what turns the messages of a sink into rows, or nil if they go as they are.
func (s *Spec) Mapping() *mapping.Config {
	if s.Postgres != nil && len(s.Postgres.Columns) > 0 {
		return s.Postgres.withColumns(s.Map)
	}
	return s.Map
}

func (s *Spec) checkMap() error {
	if s.Map != nil && s.MQTT != nil {
		return errors.New("map is for a sink: a bridge carries messages as they are")
	}
	if s.Postgres != nil {
		if err := s.Postgres.checkFields(s.Map); err != nil {
			return err
		}
	}
	if s.Mapping() == nil {
		return nil
	}
	_, err := mapping.Compile(s.Mapping())
	return err
}
