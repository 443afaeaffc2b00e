package lockout

import (
	"crypto/tls"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// obstacle is a reason why a login fails, as in api.Lockout. The zero value means none.
type obstacle struct {
	kind, reason string
	uncertain    bool
}

func certain(kind, format string, args ...any) obstacle {
	return obstacle{kind, fmt.Sprintf(format, args...), false}
}

func possible(kind, format string, args ...any) obstacle {
	return obstacle{kind, fmt.Sprintf(format, args...), true}
}

// obstacles returns why a device that uses current cannot log in at l, which may be nil. The reasons name a listener by
// its port, which is the same on every host and after a change of its name.
func (c *Change) obstacles(g *api.DeviceGroup, p *logpb.Profile, current, l *listener) (all []obstacle) {
	switch {
	case l == nil:
		all = append(all, certain("listener", "nothing listens at the address that they use"))
	case l.Kind != p.Kind:
		all = append(all, certain("listener", "they use %s, but the kind is %s", p.Kind, l.Kind))
	case l.Web() && l.Path != "/*" && path.Clean(l.Path) != path.Clean(p.Path):
		all = append(all, certain("listener", "the path is no longer %s", p.Path))
	default:
		all = append(all, c.checkProxy(g, p, l), c.checkEndpoint(p, current, l), checkLogin(g, p, l), checkTenant(p, l))
		if l.Secure() {
			all = append(all, checkCipher(p, l), checkServerName(p, current, l), checkServerCA(p, current, l), checkClientCertificate(p, current, l))
		}
	}
	all = slices.DeleteFunc(all, func(o obstacle) bool { return o.kind == "" })
	for i := range all {
		all[i].reason = fmt.Sprintf("on port %d, %s", current.port, all[i].reason)
	}
	return all
}

func (c *Change) checkProxy(g *api.DeviceGroup, p *logpb.Profile, l *listener) obstacle {
	proxy := addressOf(p.Proxy)
	anyHolder := c.FloatingAddress.IsValid() && addressOf(p.Destination) == c.FloatingAddress && len(l.ProxyFrom) > 0
	switch {
	case proxy.IsValid() && !l.isProxy(proxy) && !anyHolder:
		return certain("proxy", "proxy_from lacks their load balancer %s, which sends a PROXY header", proxy)
	case !proxy.IsValid() && l.isProxy(sourceOf(g)) && !p.ForwardedFor:
		return certain("proxy", "proxy_from includes the address that they come from without a PROXY header")
	}
	return obstacle{}
}

// checkEndpoint judges the way through the floating address, whichever host holds it.
func (c *Change) checkEndpoint(p *logpb.Profile, current, l *listener) obstacle {
	if len(c.Holders) == 0 || addressOf(p.Destination) != c.FloatingAddress || len(l.ProxyFrom) == 0 {
		return obstacle{}
	}
	if current.healthPort != "" && l.healthPort != current.healthPort {
		return certain("proxy", "HAProxy sends them only to nodes whose health.listen it reaches on port %s", current.healthPort)
	}
	if missing := slices.DeleteFunc(slices.Clone(c.Holders), l.isProxy); len(missing) > 0 {
		return certain("proxy", "proxy_from lacks hosts that can hold the floating address: %v", missing)
	}
	return obstacle{}
}

func checkCipher(p *logpb.Profile, l *listener) obstacle {
	switch name := tls.CipherSuiteName(uint16(p.Cipher)); {
	case p.Cipher == 0:
	case l.TLS.MinVersion == "1.3":
		return certain("tls", "min_version is 1.3, and they use TLS 1.2")
	case !slices.Contains(l.TLS.Ciphers, name) && (len(l.TLS.Ciphers) > 0 || strings.Contains(name, "_CBC_")):
		return possible("tls", "ciphers lacks %s, which they use", name)
	case l.keyTypes != nil && !slices.ContainsFunc(l.keyTypes, func(key string) bool { return strings.Contains(name, key) }):
		return possible("tls", "the server's certificate has another type of key than %s needs, which they use", name)
	}
	return obstacle{}
}

func checkServerName(p *logpb.Profile, current, l *listener) obstacle {
	switch {
	case l.issuers == nil:
	case p.ServerName != "" && !hasName(l.names, p.ServerName):
		return certain("server_name", "the server's certificate lacks the name %s, to which they connect", p.ServerName)
	case p.ServerNames != 0 && p.ServerNames != hashNames(l.names):
		if lost := slices.DeleteFunc(slices.Clone(current.chosenNames), func(name string) bool { return hasName(l.names, name) }); len(lost) > 0 {
			return possible("server_name", "the server's certificate loses %s, and it is not known which name they check", strings.Join(lost, ", "))
		}
	}
	return obstacle{}
}

// checkServerCA assumes that a device trusts only the root of the chain that it last accepted.
func checkServerCA(p *logpb.Profile, current, l *listener) obstacle {
	switch {
	case l.issuers == nil || p.ServerCa == 0 || hasCA(l.issuers, p.ServerCa):
		return obstacle{}
	case hasCA(l.issuers, current.rootCA()): // This reason differs, so that an earlier change does not hide the next one.
		return possible("server_ca", "the server's certificate has had another CA since they last connected")
	}
	return possible("server_ca", "the server's certificate is from another CA than they have trusted so far, or lacks an intermediate certificate")
}

// rootCA returns the last issuer in the listener's chain, or 0 if that is unknown.
func (l *listener) rootCA() uint64 {
	if l.issuers == nil {
		return 0
	}
	return l.issuers[len(l.issuers)-1]
}

func checkClientCertificate(p *logpb.Profile, current, l *listener) obstacle {
	switch {
	case p.ClientCas == nil && l.TLS.RequireClientCert && !current.AsksForCertificate():
		return possible("client_certificate", "require_client_cert is set, and they are not known to have a certificate")
	case p.ClientCas == nil && l.TLS.RequireClientCert:
		return certain("client_certificate", "require_client_cert is set, and they have presented no certificate")
	case p.ClientCas != nil && l.AsksForCertificate() && l.clientCAs != nil && !hasCA(l.clientCAs, p.ClientCas...):
		return certain("client_certificate", "the CA of their certificates is not trusted (client_ca_file, trust_cluster_ca)")
	}
	return obstacle{}
}

// checkLogin follows the order in which package login tries a client's credentials.
func checkLogin(g *api.DeviceGroup, p *logpb.Profile, l *listener) obstacle {
	switch {
	case p.ClientCas != nil && l.HasIdentity():
		return checkIdentity(g, p, l)
	case p.CertificateOnly:
		return certain("login", "identity is not set, and they log in with only a certificate")
	case p.Anonymous && !l.AllowAnonymous:
		return certain("login", "allow_anonymous is not set, and they send no user name")
	case !p.HasUsername && l.UsernameAsID:
		return certain("login", "username_as_client_id is set, and they send no user name")
	case p.Jwt != 0 && !l.auth.JWT.On():
		return certain("login", "they log in with a JWT, and auth.jwt has no keys")
	case p.Jwt != 0 && p.Jwt != l.auth.JWT.ClaimsHash():
		return possible("login", "they log in with a JWT, and auth.jwt has another issuer, audience or user_claim")
	case p.Backend != "" && !slices.Contains(l.auth.Sources.Order, p.Backend):
		return certain("login", "they log in through %s, which is not in auth.sources.order", p.Backend)
	case p.Uncacheable && !l.auth.Sources.HTTP.PerConnection:
		return certain("login", "auth.sources.http.per_connection is not set, and they send no password or a very long user name")
	case p.PerConnection && !l.auth.Sources.HTTP.PerConnection:
		return possible("login", "auth.sources.http.per_connection is not set, and their passwords may expire or their user names change")
	}
	return obstacle{}
}

func checkIdentity(g *api.DeviceGroup, p *logpb.Profile, l *listener) obstacle {
	switch {
	case l.Identity == config.IdentityCN && !p.UserInCn, l.Identity == config.IdentitySAN && !p.UserInSan:
		return certain("login", "identity is %s, and that field of their certificates is not their user name", l.Identity)
	case p.OtherUsername && !l.IgnoreUsername:
		return certain("login", "ignore_username is not set, and they send another user name than their certificates have")
	case g.UnknownUser && !l.AllowUnknown:
		return certain("login", "allow_unknown_users is not set, and their certificates name no user")
	}
	return obstacle{}
}

// checkTenant also reports anonymous clients that would get in, but as clients of another tenant.
func checkTenant(p *logpb.Profile, l *listener) obstacle {
	if owner := tenancy.OwnerOfRecord(p.Tenant); (l.Tenant != "" || p.Anonymous) && tenancy.OwnerOfRecord(l.Tenant) != owner {
		return certain("login", "the listener's tenant is not theirs, which is %s", owner)
	}
	return obstacle{}
}
