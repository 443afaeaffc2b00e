package access

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

func TestAuditFilter(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	pages := map[string]api.Page[api.AuditRecord]{
		"":     {Items: []api.AuditRecord{{Index: 4, At: at(4), Actor: "ann", Subject: "bob"}, {Index: 3, At: at(3), Actor: "bob", Subject: "dev"}}, Next: "more"},
		"more": {Items: []api.AuditRecord{{Index: 2, At: at(2), Actor: "ann", Subject: "DEV"}, {Index: 1, At: at(1), Actor: "ann", Subject: "dev"}}},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := json.NewEncoder(w).Encode(pages[r.URL.Query().Get("cursor")]); err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()
	for _, tt := range []struct {
		filter auditFilter
		want   []uint64
	}{
		{auditFilter{limit: 9}, []uint64{4, 3, 2, 1}},
		{auditFilter{limit: 3}, []uint64{4, 3, 2}},
		{auditFilter{limit: 9, since: at(2)}, []uint64{4, 3, 2}},
		{auditFilter{limit: 9, actor: "bob"}, []uint64{3}},
		{auditFilter{limit: 9, subject: "dev"}, []uint64{3, 1}},
		{auditFilter{limit: 1, actor: "ann", subject: "dev"}, []uint64{1}},
	} {
		records, err := tt.filter.list(t.Context(), api.NewRemoteClient(server.URL, "", nil))
		var got []uint64
		for _, r := range records {
			got = append(got, r.Index)
		}
		if err != nil || !slices.Equal(got, tt.want) {
			t.Errorf("%+v: %v, want %v: %v", tt.filter, got, tt.want, err)
		}
	}
}
