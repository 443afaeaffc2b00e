// Package redact hides the secrets that can be recognised by their form, in any text that is
// logged, audited or returned as an error. People paste them into the wrong argument.
package redact

import (
	"regexp"
	"strings"
)

// A pattern is one form of secret. The first group of its expression is public, and the rest
// of the match is hidden. Errors often quote only the beginning of an argument, so most patterns
// also match a secret that was cut short. None matches a quotation mark, so JSON stays valid.
type pattern struct {
	// hint is a lower-case substring of every match, so that most texts need not run the expression.
	// If it is empty, hasLongWord does that job.
	hint string
	re   *regexp.Regexp
	// isCredential is set if only a credential can have this form.
	isCredential bool
}

var patterns = []pattern{
	// API tokens, join tokens and enrolment codes. In lower case, as a host name is quoted, their
	// prefixes are also those of real hosts, so the full length is required.
	{"mqa1.", regexp.MustCompile(`(MQA1\.\w+\.)[\w-]+`), true},
	{"mqa1.", regexp.MustCompile(`(mqa1\.\w{10}\.)[\w-]{43}`), false},
	{"mq1.", regexp.MustCompile(`(?i)(MQ1\.)[\w-]{43}\.[\w-]+`), true},
	{"mqe1.", regexp.MustCompile(`(MQE1\.)[A-Z2-7]+`), true},
	{"mqe1.", regexp.MustCompile(`(mqe1\.)[a-z2-7]{26}`), false},
	// Private keys. The line breaks of PEM may have been escaped.
	{"private key-----", regexp.MustCompile(`(?i)(PRIVATE KEY-----)(?:\s|\\+[nrx])*[\w+/=]{4}(?:[\w+/=\s:,]|-\w|\\+[nrx])*`), true},
	{"age-secret-key-", regexp.MustCompile(`(?i)(AGE-SECRET-KEY-(?:PQ-)?1)[A-Z0-9]+`), true},
	// JWTs.
	{".eyj", regexp.MustCompile(`(?i)()eyJ[\w-]+\.eyJ[\w.-]*`), false},
	// The cookie of a dashboard session, which is an API token without its prefix.
	{"", regexp.MustCompile(`\b([a-z2-7]{10}\.)[\w-]{42}(?i:[AEIMQUYcgkosw048])\b`), false},
	// The bootstrap secret, and the cookie of a session that only one node knows.
	{"", regexp.MustCompile(`()[A-Z2-7]{40,}`), false},
}

// urlPassword has the text before and after the password as its groups. A password may contain a
// slash unless it could be a port. If the @ was cut off, a quotation mark ends the password.
var urlPassword = regexp.MustCompile(`(://[^\s"/:\[]*:)(?:(?:[^\s"/]+|[^\s"\d][^\s"]*)(@)|[^\s"\\/\d][^\s"\\/@\]]{7,}(\\*"))`)

// urlQuery has the text before a query as its first group. The URL may be only a path, as in a request that a server has
// echoed. The query may contain escapes, and does not include punctuation at its end.
var urlQuery = regexp.MustCompile(`((?:://|["\s]/)[^\s"?]*\?)((?:[^\s"\\]|\\+[ux])*[^\s"\\:,;.)])`)

// publicQuery is the usual query of a PostgreSQL URL. Any other may hold a key, under any name.
var publicQuery = regexp.MustCompile(`^sslmode=[a-z-]+$`)

func hideQuery(url string) string {
	if parts := urlQuery.FindStringSubmatch(url); !publicQuery.MatchString(parts[2]) {
		return parts[1] + placeholder
	}
	return url
}

const placeholder = "[hidden]"

// Text returns text with each secret replaced by [hidden].
func Text(text string) string {
	lower, long := strings.ToLower(text), hasLongWord(text)
	for _, p := range patterns {
		if p.hint == "" && long || p.hint != "" && strings.Contains(lower, p.hint) {
			text = p.re.ReplaceAllString(text, "${1}"+placeholder)
		}
	}
	if strings.Contains(text, "://") {
		text = urlPassword.ReplaceAllString(text, "${1}"+placeholder+"${2}${3}")
	}
	if strings.Contains(text, "?") {
		text = urlQuery.ReplaceAllStringFunc(text, hideQuery)
	}
	return text
}

// HasCredential reports whether text contains one of the cluster's tokens or codes, or a private
// key. Text hides more than that, including some forms that a legitimate name can have.
func HasCredential(text string) bool {
	for _, p := range patterns {
		if p.isCredential && p.re.MatchString(text) {
			return true
		}
	}
	return false
}

// hasLongWord reports whether text has 40 characters of URL-safe base64 in a row.
func hasLongWord(text string) bool {
	run := 0
	for _, c := range []byte(text) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '_':
			if run++; run == 40 {
				return true
			}
		default:
			run = 0
		}
	}
	return false
}
