package auth

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// CertFields are the fields of a client certificate that ACL placeholders can refer to. If a field occurs
// more than once, the last common name is used, and the first value of the other fields.
type CertFields struct {
	CN  string // common name
	O   string // organization
	OU  string // organizational unit
	DNS string // subject alternative name of type DNS
}

// These are the names of the ACL placeholders that are written as %{NAME}.
const (
	placeholderCN  = "cert.cn"
	placeholderO   = "cert.o"
	placeholderOU  = "cert.ou"
	placeholderDNS = "cert.san.dns"
	// These are like %u and %c, but also accept a name that contains /. It then spans several topic levels, as
	// in Mosquitto.
	placeholderUser   = "user"
	placeholderClient = "client"
)

func checkPlaceholderName(name string) error {
	all := []string{placeholderCN, placeholderO, placeholderOU, placeholderDNS, placeholderUser, placeholderClient}
	if slices.Contains(all, name) {
		return nil
	}
	return fmt.Errorf("unknown placeholder %%{%.40s}: use %%u, %%c or one of %%{%s}", name, strings.Join(all, "}, %{"))
}

// Levelled reports whether the rule's filter has %{user} or %{client}, which can expand to several topic
// levels.
func (r Rule) Levelled() bool {
	return strings.Contains(r.Filter, "%{"+placeholderUser+"}") || strings.Contains(r.Filter, "%{"+placeholderClient+"}")
}

// checkPlaceholders rejects an unknown or unclosed %{NAME}, so that a typo does not create a rule that never
// matches.
func checkPlaceholders(filter string) error {
	for rest := filter; ; {
		_, after, found := strings.Cut(rest, "%{")
		if !found {
			return nil
		}
		name, behind, closed := strings.Cut(after, "}")
		if !closed {
			return fmt.Errorf("placeholder %%{%.40s is missing its closing }: add it, as in %%{%s}", after, placeholderCN)
		}
		if err := checkPlaceholderName(name); err != nil {
			return err
		}
		rest = behind
	}
}

func hasPlaceholder(filter string) bool {
	return strings.Contains(filter, "%u") || strings.Contains(filter, "%c") || strings.Contains(filter, "%{")
}

// resolvePlaceholder parses the ACL placeholder at the start of text. It returns the placeholder, a label for
// messages, its value for this client, and its length in bytes, which is 0 if text starts with none.
func (w *Who) resolvePlaceholder(text string) (token, label, value string, length int) {
	switch {
	case strings.HasPrefix(text, "%u"):
		return "%u", "user name", w.User, 2
	case strings.HasPrefix(text, "%c"):
		return "%c", "client ID", w.ClientID, 2
	}
	name, found := strings.CutPrefix(text, "%{")
	if !found {
		return "", "", "", 0
	}
	name, _, closed := strings.Cut(name, "}")
	if !closed {
		return "", "", "", 0
	}
	token, length = "%{"+name+"}", len(name)+3
	switch name {
	case placeholderCN:
		return token, "common name of the certificate", w.Cert.CN, length
	case placeholderO:
		return token, "organization in the certificate", w.Cert.O, length
	case placeholderOU:
		return token, "organizational unit in the certificate", w.Cert.OU, length
	case placeholderDNS:
		return token, "DNS name in the certificate", w.Cert.DNS, length
	case placeholderUser:
		return token, "user name", w.User, length
	case placeholderClient:
		return token, "client ID", w.ClientID, length
	}
	return "", "", "", 0
}

// expandFilter replaces the placeholders in an ACL filter with the client's names. If a name cannot be
// substituted, the rule matches nothing and skipReason says why.
func expandFilter(filter string, w *Who) (_ string, skipReason error) {
	if !strings.Contains(filter, "%") {
		return filter, nil
	}
	var b strings.Builder
	// A single pass ensures that a %c inside a substituted name is not expanded again.
	for rest := filter; rest != ""; {
		i := strings.IndexByte(rest, '%')
		if i < 0 {
			b.WriteString(rest)
			break
		}
		b.WriteString(rest[:i])
		token, label, value, length := w.resolvePlaceholder(rest[i:])
		if length == 0 {
			b.WriteByte('%')
			rest = rest[i+1:]
			continue
		}
		if skipReason = whyNotSubstitutable(token, label, value); skipReason != nil {
			return "", skipReason
		}
		b.WriteString(value)
		rest = rest[i+length:]
	}
	out := b.String()
	if out[0] == '$' && filter[0] != '$' {
		// Otherwise a client could gain access to $SYS by its choice of client ID.
		return "", fault.PlaceholderDollar.New()
	}
	return out, nil
}

func whyNotSubstitutable(placeholder, label, name string) error {
	multiLevel := placeholder == "%{"+placeholderUser+"}" || placeholder == "%{"+placeholderClient+"}"
	switch {
	case name == "":
		return fault.PlaceholderEmpty.New(label, placeholder)
	case multiLevel && !strings.ContainsAny(name, "+#\x00"):
		return nil
	case multiLevel:
		return fault.PlaceholderWildcard.New(label, placeholder)
	case strings.ContainsAny(name, "/+#\x00"):
		return fault.PlaceholderSeparator.New(label, placeholder)
	}
	return nil
}
