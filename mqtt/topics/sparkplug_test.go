package topics

import "testing"

func TestCutSparkplug(t *testing.T) {
	const none = "none"
	for name, want := range map[string]string{
		"spBv1.0/g/NDATA/n": "", "tenants/acme/spBv1.0/g/NDATA/n": "tenants/acme/", "tenants/+/spBv1.0/#": "tenants/+/",
		"spBv1.0/spBv1.0/NDATA/n": "", "spBv1.0": none, "xspBv1.0/g": none, "$sparkplug/certificates/spBv1.0/g/NBIRTH/n": none,
	} {
		prefix, rest, ok := CutSparkplug(name)
		if prefix+rest != name || ok != (want != none) || ok && prefix != want {
			t.Errorf("%s is cut into %q and %q (%t)", name, prefix, rest, ok)
		}
	}
}
