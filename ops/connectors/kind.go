package connectors

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	connectorapi "github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// Definition is a connector in a file for mqcluster apply. Its YAML keys are those of spec.Spec.
type Definition struct {
	spec *spec.Spec // without secrets
	// text and files are as for mqcluster connector set, and are not set in an export. A file named
	// by spec.StoredFileName is empty, and the node fills it.
	text  string
	files map[string]string
}

// Kind defines how connectors are read from a file, compared, stored and exported.
func Kind(m *connector.Manager) *resource.Kind[Definition] {
	return &resource.Kind[Definition]{
		Section: manifest.Section[Definition]{
			Kind: fsm.KindConnector, Key: "connectors", Help: "Connectors by name, each as for mqcluster connector set.",
			Read: readDefinition, ExportValue: exportValue, AdjustSchema: adjustSchema,
			ExportKey: func(key string) string {
				if base, file := strings.CutSuffix(key, "_file"); file && isCertKey(base) {
					return base + "_pem" // spec.Redact has put the certificate there.
				}
				return key
			},
		},
		Names: func(now fsm.Objects) []string { return slices.Sorted(maps.Keys(now.Connectors)) },
		Get: func(now fsm.Objects, name string) (*Definition, error) {
			redacted, err := m.RedactedSpec(now.Connectors[name])
			return &Definition{spec: redacted}, err
		},
		Remove: func(name string) *logpb.Item {
			return &logpb.Item{Kind: &logpb.Item_ConnectorRemove{ConnectorRemove: &logpb.ConnectorRemove{Name: name}}}
		},
		Compare: func(ctx context.Context, p *resource.Plan, c *resource.Change, next *Definition) error {
			return compareConnector(ctx, m, p, c, next)
		},
		Review:   reviewRemoval,
		NotFound: fault.ConnectorNotFound,
		CheckAll: func(_ context.Context, p *resource.Plan) {
			if n := len(specsAfter(m, p)); n > fsm.MaxConnectors {
				p.Fail(0, fmt.Errorf("the cluster would have %d connectors, but the limit is %d", n, fsm.MaxConnectors))
			} else if p.Store == nil {
				checkOffline(p)
			}
		},
	}
}

// checkOffline makes those checks of compareConnector that need neither the cluster nor the secrets.
func checkOffline(p *resource.Plan) {
	earlier := map[string]*spec.Spec{}
	for _, e := range manifest.Entries[Definition](p.File, fsm.KindConnector) {
		s := e.Value.spec
		err := cmp.Or(s.CheckMoveKeys(fsm.MoveConnector), connector.CheckConflicts(s, earlier))
		for _, name := range slices.Sorted(maps.Keys(e.Value.files)) {
			text := e.Value.files[name] // empty if it is stored; only certificates can be inline
			if text != "" && text != manifest.UnreadSecret && !x509.NewCertPool().AppendCertsFromPEM([]byte(text)) {
				err = cmp.Or(err, fmt.Errorf("%s contains no PEM certificate", name))
			}
		}
		if earlier[e.Name] = s; err != nil {
			p.Fail(e.Line, fmt.Errorf("connector %q: %w", e.Name, err))
		}
	}
}

// compareConnector puts in c how next and its secrets differ from the stored ones, and the command to apply.
func compareConnector(ctx context.Context, m *connector.Manager, p *resource.Plan, c *resource.Change, next *Definition) error {
	q := connectorapi.Request{Name: c.Name, Text: next.text, Files: next.files, Force: p.Force}
	d, err := m.ParseDeclaration(q, p.Now.Connectors[c.Name])
	if err != nil {
		return err
	}
	if c.Details = d.Differences; c.Version == "" {
		kind, where := d.Spec.DescribeTarget()
		c.Details = []string{kind + ": " + auth.Shorten(where, manifest.MaxDetail)}
	}
	if len(c.Details) > 0 {
		c.Items = make([]*logpb.Item, 1)
		c.Items[0], err = m.DeclarationCommand(ctx, d, specsAfter(m, p))
	}
	return err
}

// specsAfter returns the connectors as they are once the file is applied.
func specsAfter(m *connector.Manager, p *resource.Plan) map[string]*spec.Spec {
	all := map[string]*spec.Spec{}
	if p.Store != nil {
		all = m.Specs()
	}
	maps.DeleteFunc(all, func(name string, _ *spec.Spec) bool { return p.Prunes(fsm.KindConnector, name) })
	for _, e := range manifest.Entries[Definition](p.File, fsm.KindConnector) {
		all[e.Name] = e.Value.spec
	}
	return all
}

// reviewRemoval records in c how many messages the removal of a connector (next is nil) discards.
func reviewRemoval(p *resource.Plan, c *resource.Change, next *Definition) error {
	if next != nil {
		return nil
	}
	a, err := p.Store.Account(c.Name)
	if err == nil && a.Waiting+a.Rejected > 0 {
		c.Loss = fault.LossOfConnector.New(c.Name, a.Waiting, a.Rejected)
	}
	return err
}

// pemCertificates matches PEM that is safe to write as a block of lines.
var pemCertificates = regexp.MustCompile(`^-----BEGIN CERTIFICATE-----(\n[!-~]([ -~]*[!-~])?)+$`)

func exportValue(value any) any {
	switch v := value.(type) {
	case Definition:
		s := *v.spec
		if s.Name = ""; slices.Equal(s.QoS0, s.From) {
			s.QoS0 = nil
		} else if s.QoS0 == nil {
			s.QoS0 = []string{} // omitted, it would mean all of from
		}
		return s
	case mapping.Fields:
		var members []manifest.Member
		for _, f := range v {
			members = append(members, manifest.Member{Key: f.Name, Value: reflect.ValueOf(f)})
		}
		return members
	case spec.Duration:
		return manifest.Raw(v.String())
	case string:
		if pemCertificates.MatchString(v) {
			return manifest.Raw("|-\n" + v)
		} else if v == spec.StoredPlaceholder {
			return manifest.Raw(v)
		}
	}
	return value
}

// adjustSchema adapts the JSON Schema s of type t, mainly to add the other keys that can refer to secrets.
func adjustSchema(t reflect.Type, s manifest.Object) manifest.Object {
	text := manifest.Object{"type": "string"}
	keys, _ := s["properties"].(manifest.Object)
	for _, base := range secretKeys() {
		if keys[base+"_file"] != nil {
			if keys[base+"_file"], keys[base+"_env"] = text, text; isCertKey(base) {
				keys[base+"_pem"] = text
			}
		}
	}
	switch t {
	case reflect.TypeFor[Definition]():
		return manifest.SchemaOf(reflect.TypeFor[spec.Spec](), adjustSchema)
	case reflect.TypeFor[spec.Webhook]():
		keys["url_file"], keys["url_env"], keys["header_envs"] = text, text, keys["header_files"]
	case reflect.TypeFor[mapping.Fields]():
		return manifest.Object{"type": "object", "additionalProperties": manifest.Object{"anyOf": []any{text, s["items"]}}}
	case reflect.TypeFor[spec.Duration]():
		return text
	}
	return s
}

// secretKeys are the keys of a connector that name a file, without _file. Each can name an
// environment variable instead. The certificates, which are public, can be inline as well.
func secretKeys() []string {
	return []string{"ca", "cert", "key", "password", "token", "proxy_password", "client_secret"}
}

func isCertKey(key string) bool { return key == "ca" || key == "cert" }

// secretResolver copies the definition of a connector, without aliases and with its references resolved.
type secretResolver struct {
	*manifest.Reader
	files map[string]string
}

func readDefinition(r *manifest.Reader, entry manifest.Pair, what string) (d Definition) {
	w := secretResolver{r, map[string]string{}}
	root := &yaml.Node{Kind: yaml.MappingNode, Line: entry.Line}
	root.Content = []*yaml.Node{manifest.TextNode("name", entry.Line), manifest.TextNode(entry.Key, entry.Line)}
	for _, p := range r.Pairs(entry.Value, what) {
		switch p.Key {
		case "name": // so that the file of connector set can be pasted
			if p.Value.Value != entry.Key {
				r.Fail(p.Line, fault.FileNameDiffers.New(what))
			}
		case "mqtt", "postgres", "kafka", "webhook":
			root.Content = append(root.Content, manifest.TextNode(p.Key, p.Line), w.copySection(p))
		default:
			root.Content = append(root.Content, manifest.TextNode(p.Key, p.Line), w.Copy(p.Value))
		}
	}
	r.Delegate(root, what, func(text []byte) (err error) {
		d = Definition{text: string(text), files: w.files}
		d.spec, err = spec.Parse(text)
		return err
	})
	return d
}

// copySection copies the YAML section of a target, such as kafka, and resolves its references to secrets.
func (w secretResolver) copySection(section manifest.Pair) *yaml.Node {
	out, headers := &yaml.Node{Kind: yaml.MappingNode, Line: section.Line}, &yaml.Node{Kind: yaml.MappingNode, Line: section.Line}
	given := map[string]string{}
	for _, p := range w.Pairs(section.Value, section.Key) {
		key, value := p.Key, (*yaml.Node)(nil)
		cut := strings.LastIndexByte(key, '_')
		switch base, kind := key[:max(cut, 0)], key[cut+1:]; {
		case key == "oauth" && section.Key != "oauth":
			value = w.copySection(p)
		case key == "header_files" || key == "header_envs":
			for _, h := range w.Pairs(p.Value, key) {
				name := w.resolveReference(h, strings.TrimSuffix(kind, "s"), "header "+h.Key)
				headers.Content = append(headers.Content, manifest.TextNode(h.Key, h.Line), name)
			}
			continue
		case section.Key == "webhook" && (key == "url_file" || key == "url_env"):
			url, _ := w.Secret(p, kind, true)
			key, value = "url", manifest.TextNode(url, p.Line)
		case slices.Contains(secretKeys(), base) && (kind == "file" || kind == "env" || kind == "pem" && isCertKey(base)):
			key = base + "_file"
			value = w.resolveReference(p, kind, key)
		default:
			value = w.Copy(p.Value)
		}
		if other := given[key]; other != "" {
			w.Fail(p.Line, fault.FileKeysConflict.New(other, p.Key))
		}
		given[key], out.Content = p.Key, append(out.Content, manifest.TextNode(key, p.Line), value)
	}
	if len(headers.Content) > 0 {
		out.Content = append(out.Content, manifest.TextNode("header_files", section.Line), headers)
	}
	return out
}

// resolveReference adds to w.files the content that p refers to (kind: file, env or pem) and returns its key.
func (w secretResolver) resolveReference(p manifest.Pair, kind, key string) *yaml.Node {
	name := fmt.Sprintf("the value of %s (line %d, column %d)", p.Key, p.Line, p.Value.Column)
	switch {
	case kind == "pem":
		w.files[name], _ = w.Text(p.Value, p.Key)
	case kind == "file" && p.Value.Value == spec.StoredPlaceholder:
		name = spec.StoredFileName(key)
		w.files[name] = ""
	default:
		w.files[name], _ = w.Secret(p, kind, false)
	}
	return manifest.TextNode(name, p.Line)
}
