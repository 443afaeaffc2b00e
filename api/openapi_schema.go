package api

import (
	"cmp"
	"encoding/json"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"
)

// commentOf returns the comment of a type's field or method, or that of the type if member is empty.
func (d *openAPIBuilder) commentOf(t reflect.Type, member string) docComment {
	name, _, _ := strings.Cut(t.String(), "[")
	return d.comments[strings.TrimSuffix(name+"."+member, ".")]
}

// schema returns the JSON Schema of a type's encoding. A struct becomes a named schema.
func (d *openAPIBuilder) schema(t reflect.Type) object {
	switch t {
	case reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case reflect.TypeFor[Role]():
		return d.addEnum(object{"type": "string"}, []string{string(RoleViewer), string(RoleOperator), string(RoleAdmin)})
	// A released document gave these two the wrong type, which stays first so that its clients still compile.
	case reflect.TypeFor[json.RawMessage]():
		return object{"type": []string{"string", "object"}, "additionalProperties": true}
	case reflect.TypeFor[[2]string]():
		return object{"type": []string{"integer", "array"}, "items": d.schema(t.Elem()), "minItems": 2, "maxItems": 2}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return d.schema(t.Elem())
	case reflect.String:
		return object{"type": "string"}
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Float64:
		return object{"type": "number", "format": "double"}
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return object{"type": []string{"string", "null"}, "contentEncoding": "base64"}
		}
		return object{"type": []string{"array", "null"}, "items": d.schema(t.Elem())}
	case reflect.Map:
		return object{"type": []string{"object", "null"}, "additionalProperties": d.schema(t.Elem())}
	case reflect.Struct:
		return d.namedSchema(t)
	}
	return object{"type": "integer", "format": "int64"}
}

// addEnum adds the values, if there are any, to the schema of a string or to the items of a list.
func (d *openAPIBuilder) addEnum(schema object, values []string) object {
	switch items, isList := schema["items"].(object); {
	case values == nil:
	case isList:
		d.addEnum(items, values)
	case d.inRequest:
		schema["enum"] = values
	default:
		schema["x-extensible-enum"] = values
	}
	return schema
}

// namedSchema adds a struct to the schemas, and returns a reference to it.
func (d *openAPIBuilder) namedSchema(t reflect.Type) object {
	name := schemaName(t)
	if _, known := d.schemas[name]; !known {
		d.schemas[name] = nil // ends the recursion if a field has the same type
		d.schemas[name] = d.structSchema(t, new(Endpoint))
	}
	return componentRef("schemas", name)
}

// structSchema describes a struct, without the fields that r has in its path.
func (d *openAPIBuilder) structSchema(t reflect.Type, r *Endpoint) object {
	properties := object{}
	s := object{"type": "object", "description": d.commentOf(t, "").Text, "properties": properties}
	if required := d.addFields(t, r, properties); len(required) > 0 {
		s["required"] = slices.Sorted(slices.Values(required))
	}
	if d.inRequest {
		s["additionalProperties"] = false
	}
	return s
}

// addFields adds the fields of a struct as encoding/json names them, and returns those that are required.
func (d *openAPIBuilder) addFields(t reflect.Type, r *Endpoint, properties object) (required []string) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			required = append(required, d.addFields(f.Type, r, properties)...)
			continue
		}
		// An earlier field hides an embedded one with the same name.
		if name = cmp.Or(name, f.Name); !f.IsExported() || name == "-" || r.isInPath(f) || properties[name] != nil {
			continue
		}
		if !strings.HasSuffix(r.Path, f.Tag.Get("only")) { // The other routes with this request type refuse the field.
			continue
		}
		c := d.commentOf(t, f.Name)
		schema := d.addEnum(d.schema(f.Type), c.Enum)
		if schema["description"] = c.Text; schema["x-extensible-enum"] != nil {
			schema["description"] = c.Text + " Later releases may add values."
		}
		properties[name] = schema
		if d.inRequest && c.Required || !d.inRequest && !strings.Contains(options, "omit") {
			required = append(required, name)
		}
	}
	return required
}

// schemaName returns the name of a type's schema, such as AclPage for Page[Acl].
func schemaName(t reflect.Type) string {
	name := t.Name()
	if base, item, generic := strings.Cut(strings.TrimSuffix(name, "]"), "["); generic {
		return item[strings.LastIndexByte(item, '.')+1:] + base
	}
	if from := path.Base(t.PkgPath()); from == "connector" || from == "problems" { // both have a List
		name = from + name
	}
	return strings.ToUpper(name[:1]) + name[1:]
}
