package ops

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
)

func TestShare(t *testing.T) {
	for _, tt := range []struct {
		name  string
		nodes []api.Share
		want  int
	}{
		{"nobody", nil, 0},
		{"all are out", []api.Share{{Clients: 7, Out: true}}, 0},
		{"even", []api.Share{{Clients: 30}, {Clients: 30}, {}}, 20},
		{"one more", []api.Share{{Clients: 31}, {Clients: 30}, {}}, 21},
		{"who is out counts for nothing", []api.Share{{Clients: 10}, {Clients: 4}, {Clients: 90, Out: true}}, 7},
	} {
		if got := fairShare(tt.nodes); got != tt.want {
			t.Errorf("%s: %d, want %d", tt.name, got, tt.want)
		}
	}
}
