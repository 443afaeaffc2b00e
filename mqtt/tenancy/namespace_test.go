package tenancy

import (
	"bytes"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

var acme = NewNamespace("acme", "tenants/acme/")

func TestFilters(t *testing.T) {
	for short, stored := range map[string]string{
		"a/b": "tenants/acme/a/b", "#": "tenants/acme/#", "/": "tenants/acme//", "$park/x": "$park/x",
		"$parking": "$tenant/acme/$parking", "$SYS/#": "$tenant/acme/$SYS/#", "$tenant/beta/#": "$tenant/acme/$tenant/beta/#",
		"$share/g/a": "$share/$acme:g/tenants/acme/a", "$share/$beta:g/a": "$share/$acme:$beta:g/tenants/acme/a",
		"$history/1h/+/#": "$history/1h/+/tenants/acme/#", "$history/1h/+/$park/#": "$history/1h/+/$park/#",
	} {
		if back, ok := acme.Short(stored); acme.Filter(short) != stored || !ok || back != short {
			t.Errorf("%q is stored as %q, and %q is shown as %q (%t)", short, acme.Filter(short), stored, back, ok)
		}
	}
	for _, stored := range []string{
		"", "a", "tenants/acme", "tenants/acme/", "tenants/acme/$x", "tenants/acme2/a", "$tenant/acme/a", "$SYS/x", "$history/#",
		"$history/1h/+/a", "$share/g/tenants/acme/a", "$share/$acme:g/$park/x",
	} {
		if short, ok := acme.Short(stored); ok {
			t.Errorf("%q is shown as %q", stored, short)
		}
	}
}

func TestPublishTopics(t *testing.T) {
	for short, want := range map[string]string{
		"": "", "$park/x": "$tenant/acme/$park/x", "$delayed/5/a": "$delayed/5/tenants/acme/a",
		"$delayed/5/$park/x": "$delayed/5/$tenant/acme/$park/x", "$delayed/5/": "$delayed/5/", "$delayed/0/a": "$delayed/0/a",
	} {
		if got := string(acme.AppendPublishTopic(nil, []byte(short))); got != want {
			t.Errorf("%q becomes %q, want %q", short, got, want)
		}
	}
}

func TestTranslationKeepsMatchesAndSeparatesTenants(t *testing.T) {
	other := NewNamespace("acme2", "tenants/acme2/")
	prefixes := Prefixes{acme.Prefix: acme.Name, other.Prefix: other.Name}
	name := func(t *rapid.T, more ...string) string {
		levels := append(more, "a", "", "$x", "$tenant", "tenants", "acme2")
		return strings.Join(rapid.SliceOfN(rapid.SampledFrom(levels), 1, 3).Draw(t, "levels"), "/")
	}
	seed.Check(t, func(t *rapid.T) {
		topic, filter := name(t), name(t, "+", "+", "#", "#")
		if topics.ValidTopic(topic) != nil || topics.ValidFilter(filter) != nil {
			t.Skip("only valid names are translated, so rapid must draw another pair")
		}
		if topics.Match(acme.Filter(filter), acme.Topic(topic)) != topics.Match(filter, topic) {
			t.Fatalf("%q and %q match differently when stored", filter, topic)
		}
		_, shown := acme.Short(other.Topic(topic))
		if shown || topics.Match(acme.Filter(filter), other.Topic(topic)) || prefixes.TenantOf(other.Topic(topic)) != other.Name {
			t.Fatalf("%q reaches the neighbour's %q", filter, topic)
		}
	})
}

func TestResponseTopics(t *testing.T) {
	props := func(response string) []byte {
		b := codec.AppendContentType(nil, "text")
		if response != "" {
			b = codec.AppendResponseTopic(b, response)
		}
		return codec.AppendUserProperty(b, "k", "v")
	}
	if got, ok := acme.AppendProperties(nil, props("$park/fire")); !ok || !bytes.Equal(got, props("$tenant/acme/$park/fire")) {
		t.Errorf("stored as %q", got)
	}
	if _, ok := acme.AppendProperties(nil, props(strings.Repeat("x", topics.MaxLength))); ok {
		t.Error("a response topic that is too long with the prefix was accepted")
	}
	for _, c := range [][3]string{{"tenants/acme/a", "tenants/acme/r", "r"}, {"tenants/acme/a", "tenants/beta/r", ""}, {"$park/a", "tenants/acme/r", ""}} {
		if _, got := acme.ShortMessage(&session.Message{Topic: c[0], Properties: props(c[1])}, nil); !bytes.Equal(got, props(c[2])) {
			t.Errorf("%q: delivered with %q", c, got)
		}
	}
}

func TestNamesAndPrefixes(t *testing.T) {
	for name, valid := range map[string]bool{"a-1": true, "": false, "park": false, "aBc": false, "a.b": false, strings.Repeat("a", 33): false} {
		if (CheckName(name) == nil) != valid {
			t.Errorf("name %q: %v", name, CheckName(name))
		}
	}
	for prefix, valid := range map[string]bool{"园区/a/": true, "": false, "a": false, "$a/": false, "a/+/": false, "\x00/": false, "/////////": false} {
		if (CheckPrefix(prefix) == nil) != valid {
			t.Errorf("prefix %q: %v", prefix, CheckPrefix(prefix))
		}
	}
	if tenant, _ := SplitSubject("user:acme/x"); tenant != "" {
		t.Errorf("a subject of the park belongs to %q", tenant)
	}
}
