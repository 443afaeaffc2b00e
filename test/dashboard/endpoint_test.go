//go:build linux

package dashboard

import "testing"

// The nodes of these tests have no keepalived, so the endpoint is added to the overviews as they arrive.
func TestFloatingAddress(t *testing.T) {
	b := startNodes(t, 1).open(t)
	eval[bool](b, `(parse => {
		const hosts = [{node: 'a', state: 'holder'}, {node: 'b', state: 'standby'}, {node: 'c', state: 'stopped'}];
		const endpoint = {address: '10.0.0.10', held: true, holders: ['a'], standbys: ['b'], hosts};
		JSON.parse = text => parse(text, (_, value) => value?.cluster_id ? {...value, endpoint} : value);
		return true;
	})(JSON.parse)`)
	b.press("[data-tile=tolerance]")
	for _, words := range []string{"Floating address 10.0.0.10", "Holds the address", "Can take the address", "keepalived is stopped"} {
		b.see("main", words)
	}
	b.shot("floating-address")
}
