package manifest

import (
	"encoding"
	"encoding/json"
	"reflect"
	"time"

	"github.com/mqcluster/mqcluster/internal/units"
)

// Object is a JSON object in a JSON Schema. encoding/json sorts its keys.
type Object map[string]any

// Schema returns the JSON Schema of a file, for editors. It describes keys and types; Parse checks more.
func Schema[S AnySection](sections []S) ([]byte, error) {
	keys := Object{
		"owner": Object{"type": "string", "pattern": ownerPattern, "description": "Name under which the objects that " +
			"this file creates are recorded. Pruning removes only the objects of this owner."},
		"adopt_unowned":    typeSchema("boolean", "Take over the listed objects that were created by hand, so that they are pruned once they are no longer listed."),
		"allow_mass_prune": typeSchema("boolean", "Allow pruning to remove most or all objects of the owner. For generated files."),
	}
	for _, s := range sections {
		keys[s.key()] = s.schema()
	}
	root := ClosedObject(keys)
	root["$schema"], root["title"] = "http://json-schema.org/draft-07/schema#", "File for mqcluster apply"
	text, err := json.MarshalIndent(root, "", "  ")
	return append(text, '\n'), err
}

func typeSchema(kind any, description string) Object {
	return Object{"type": kind, "description": description}
}

// AnyText returns the schema of a scalar that is read as text whatever its YAML type, such as the role 007.
func AnyText() Object { return Object{"type": []string{"string", "number", "boolean"}} }

// ClosedObject returns the schema of an object that allows only the given properties.
func ClosedObject(keys Object) Object {
	return Object{"type": "object", "properties": keys, "additionalProperties": false}
}

// SchemaOf derives the JSON Schema of a Go type. adjust, if not nil, can change that of each nested type.
func SchemaOf(t reflect.Type, adjust func(reflect.Type, Object) Object) Object {
	s := AnyText()
	switch {
	case t.Kind() == reflect.Pointer:
		return SchemaOf(t.Elem(), adjust)
	case t == reflect.TypeFor[time.Duration](), t == reflect.TypeFor[units.Size]():
		s["type"] = []string{"string", "number"}
	case reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		s["type"] = "string"
	case t.Kind() == reflect.Bool:
		s["type"] = "boolean"
	case t.Kind() == reflect.Int:
		s["type"] = "integer"
	case t.Kind() == reflect.Slice:
		s["type"], s["items"] = "array", SchemaOf(t.Elem(), adjust)
	case t.Kind() == reflect.Map:
		s["type"], s["additionalProperties"] = "object", SchemaOf(t.Elem(), adjust)
	case t.Kind() == reflect.Struct:
		s = structSchema(t, adjust)
	}
	if adjust != nil {
		return adjust(t, s)
	}
	return s
}

func structSchema(t reflect.Type, adjust func(reflect.Type, Object) Object) Object {
	keys, required := Object{}, []string{}
	for _, f := range fieldsOf(t) {
		s := SchemaOf(t.FieldByIndex(f.index).Type, adjust)
		if keys[f.key] = s; f.doc != "" {
			s["description"] = f.doc
		}
		if f.size {
			s["type"], s["description"] = []string{"integer", "string"}, "A size, such as 64KiB."
		}
		if f.secret {
			s["type"] = "string"
		}
		if f.required {
			if required = append(required, f.key); s["items"] != nil {
				s["minItems"] = 1
			}
		}
	}
	s := ClosedObject(keys)
	if len(required) > 0 {
		s["required"] = required
	}
	return s
}
