package dial

import "regexp"

var transportHeader = regexp.MustCompile(
	`^(Host|Connection|Keep-Alive|Content-Length|Content-Encoding|Transfer-Encoding|Te|Trailer|Upgrade|Expect|Proxy-.*)$`)

// IsTransportHeader reports whether the HTTP header with this canonical name controls the connection or the encoding of
// the body. The HTTP client sets those, so an operator must not.
func IsTransportHeader(name string) bool { return transportHeader.MatchString(name) }
