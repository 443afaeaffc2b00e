package mapping

import (
	"errors"
	"strings"

	"github.com/mqcluster/mqcluster/connect/sparkplug"
)

// decodeSparkplug puts the JSON form of the payload in its place.
func (s *scope) decodeSparkplug() *Unreadable {
	text, err := sparkplug.JSON(s.Topic, s.Payload, s.Birth)
	if err != nil {
		return &Unreadable{Field: "sparkplug", Reason: err, final: true}
	}
	s.payload, s.doc, s.parsed, s.isJSON = text, laxDocument(text), true, true
	s.flawed = strings.Contains(text, `"`+sparkplug.Unreadable+`":{`)
	s.allow()
	return nil
}

// flaw returns the name of the metric and a reason, if a field is null because the decoder could not
// read what it refers to.
func (s *scope) flaw(f *field) (name string, reason error) {
	key, _, _ := strings.Cut(f.path, ".")
	if f.expression != nil && f.expression.uses["item"] {
		key = "value"
	} else if f.origin != fromItem {
		return "", nil
	}
	if found := s.item.Get(sparkplug.Unreadable).Map()[key]; found.Exists() {
		return s.item.Get("name").Str, errors.New(found.Str)
	}
	return "", nil
}
