package ca

import (
	"fmt"
	"strings"
	"testing"
)

func TestJudgeListeners(t *testing.T) {
	site := listenerTrust{Name: "site", Asks: true, Accepts: true, Identifies: true, ServerCAs: []byte("site;")}
	refusing, unknown, ofTenant := site, site, site
	refusing.Accepts = false
	unknown.UnknownCA, unknown.ServerCAs = true, nil
	ofTenant.Tenant, ofTenant.ServerCAs = "acme", []byte("acme;")
	plain, public := listenerTrust{Name: "plain"}, listenerTrust{Name: "web", ServerCAs: []byte("public;")}
	type nodes = [][]listenerTrust
	for name, c := range map[string]struct {
		nodes        nodes
		tenant, want string
	}{
		"each CA once, and a node without listeners": {nodes{{site}, {site}, nil}, "", "site;own;"},
		"one node refuses":                           {nodes{{site}, {refusing}}, "", "site;own; issued_not_accepted n1/site"},
		"another listener accepts":                   {nodes{{refusing, site}}, "", "site;own;"},
		"unknown CA":                                 {nodes{{unknown}}, "", "own; server_ca_unknown n0/site"},
		"a listener for browsers":                    {nodes{{site, public}}, "", "site;own;"},
		"passwords only":                             {nodes{{public, plain}}, "", "own;public; password"},
		"a neighbour's listener":                     {nodes{{site, ofTenant}}, "other", "site;own;"},
		"the tenant's listener":                      {nodes{{refusing, ofTenant}}, "acme", "acme;own;"},
	} {
		var all []nodeListeners
		for i, listeners := range c.nodes {
			all = append(all, nodeListeners{Node: fmt.Sprint("n", i), Out: listeners})
		}
		cas := judgeListeners([]byte("own;"), all, c.tenant)
		got := []string{string(cas.DevicePEM)}
		for _, w := range cas.WarningCodes {
			got = append(got, string(w.Code), w.Args["listeners"])
		}
		if cas.NeedsPassword {
			got = append(got, "password")
		}
		if strings.Join(got, " ") != c.want || string(cas.PEM) != "own;" {
			t.Errorf("%s: %q, want %q; the cluster's CAs are %q", name, got, c.want, cas.PEM)
		}
	}
}
