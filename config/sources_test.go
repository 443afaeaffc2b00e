package config

import (
	"strings"
	"testing"
)

func TestSourceKeys(t *testing.T) {
	base := load(t, Input{Env: []string{"MQCLUSTER_NODE_ID=a"}}).Config
	base.Auth.Sources.LDAP.URL, base.Auth.Sources.LDAP.BaseDN = "ldaps://192.0.2.1", "dc=example"
	base.Auth.Sources.HTTP.URL = "https://192.0.2.1"
	for want, change := range map[string]func(*LDAPSource, *HTTPSource){
		"": func(l *LDAPSource, h *HTTPSource) {
			l.FallbackURLs, l.Domains, l.GroupBaseDN, l.GroupFilter = []string{"ldap://192.0.2.2"}, []string{"PLANT"}, "dc=example", "(cn=mqtt-*)"
			h.EMQX, h.Method = true, "get"
		},
		"fallback_urls[0]":              func(l *LDAPSource, _ *HTTPSource) { l.FallbackURLs = []string{"192.0.2.2"} },
		"fallback_urls requires url":    func(l *LDAPSource, _ *HTTPSource) { l.URL, l.FallbackURLs = "", []string{l.URL} },
		"group_filter must be enclosed": func(l *LDAPSource, _ *HTTPSource) { l.GroupBaseDN, l.GroupFilter = "dc=example", "cn=a" },
		"require group_base_dn":         func(l *LDAPSource, _ *HTTPSource) { l.GroupAttribute = "cn" },
		"domains contains":              func(l *LDAPSource, _ *HTTPSource) { l.Domains = []string{"@example.org"} },
		"lockout_window is":             func(l *LDAPSource, _ *HTTPSource) { l.LockoutWindow = 0 },
		"both go_auth and emqx":         func(_ *LDAPSource, h *HTTPSource) { h.GoAuth, h.EMQX = "json", true },
		"method is":                     func(_ *LDAPSource, h *HTTPSource) { h.Method = "DELETE" },
		"placeholder before its query":  func(_ *LDAPSource, h *HTTPSource) { h.URL += "/${username}" },
		"url has an unknown":            func(_ *LDAPSource, h *HTTPSource) { h.URL += "/?cn=${cert_common_name}" },
		"fields[0] is invalid":          func(_ *LDAPSource, h *HTTPSource) { h.Fields = []string{"user: ${username}"} },
		"fields[1] is invalid":          func(_ *LDAPSource, h *HTTPSource) { h.Fields = []string{"a=1", "a=2"} },
		"fields[0] has an unknown":      func(_ *LDAPSource, h *HTTPSource) { h.Fields = []string{"user=%u"} },
		"fields[1] has an unknown":      func(_ *LDAPSource, h *HTTPSource) { h.Fields = []string{"a=${peerhost}", "b=${peername}"} },
		"form cannot":                   func(_ *LDAPSource, h *HTTPSource) { h.Method, h.Form = "GET", true },
	} {
		c := base
		change(&c.Auth.Sources.LDAP, &c.Auth.Sources.HTTP)
		if err := c.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
