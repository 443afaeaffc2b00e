package openid

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/config"
)

func TestIssuerOfManyTenants(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"issuer": "http://%s/{tenantid}/v2.0"}`, r.Host)
	}))
	defer s.Close()
	_, err := discoverProvider(t.Context(), &config.OIDCLogin{Issuer: s.URL + "/common/v2.0"})
	if !strings.Contains(fmt.Sprint(err), "your tenant's ID in place of {tenantid}") {
		t.Error(err)
	}
}
