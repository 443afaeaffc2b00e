package mosquitto

import (
	"math"
	"strconv"
	"strings"
)

// firstWord returns value up to its first space. Mosquitto reads only that much of most values, so a comment
// can follow. Paths and names, however, take the rest of the line, including any comment.
func firstWord(value string) string {
	word, _, _ := strings.Cut(value, " ")
	return word
}

// parseBool accepts true, false, 1 and 0, as Mosquitto does.
func parseBool(value string) (on, ok bool) {
	switch firstWord(value) {
	case "true", "1":
		return true, true
	case "false", "0":
		return false, true
	}
	return false, false
}

// parseInt parses an integer and reports whether it is from least to most. Like C's atoi, it ignores what
// follows the digits, and reads a word without digits as 0.
func parseInt(value string, least, most int) (int, bool) {
	word := firstWord(value)
	if word == "" {
		return 0, false
	}
	end := 0
	for end < len(word) && (word[end] >= '0' && word[end] <= '9' || end == 0 && (word[0] == '-' || word[0] == '+')) {
		end++
	}
	n, err := strconv.Atoi(word[:end])
	if end == 0 || word[:end] == "-" || word[:end] == "+" {
		n, err = 0, nil
	}
	return n, err == nil && n >= least && n <= most
}

// parseExpiration converts a value of persistent_client_expiration, such as "2w", to seconds. As in
// Mosquitto, a month has 30 days and a year 365.
func parseExpiration(value string) (int, bool) {
	value = firstWord(value)
	if value == "" {
		return 0, false
	}
	unit, ok := map[byte]int{'h': 3600, 'd': 86400, 'w': 7 * 86400, 'm': 30 * 86400, 'y': 365 * 86400}[value[len(value)-1]]
	n, whole := parseInt(value[:len(value)-1], 1, math.MaxInt32)
	if !ok || !whole || n > math.MaxInt32/unit {
		return 0, false
	}
	return n * unit, true
}

// secretWords are substrings of the names of settings whose values the report must hide. They are broad, so
// that they also match misspelt names and plugin options.
var secretWords = []string{"pas", "pwd", "psk", "secret", "token", "key", "auth_opt_", "plugin_opt_"}

// notSecret lists the settings whose names contain one of secretWords but whose values are safe to show.
var notSecret = map[string]bool{
	"password_file": true, "psk_file": true, "psk_hint": true, "keyfile": true, "bridge_keyfile": true, "tls_keyform": true,
	"keepalive_interval": true, "max_keepalive": true, "bridge_tcp_keepalive": true,
	"plugin_opt_config_file": true, "plugin_opt_password_file": true, "plugin_opt_acl_file": true, "auth_opt_config_file": true,
}

// redactSecret returns a configuration line with its value replaced by "…" if that may be a secret.
func redactSecret(line string) string {
	name := strings.TrimLeft(line, " \t")
	end := strings.IndexAny(name, " \t=:")
	if end < 0 || notSecret[name[:end]] {
		return line
	}
	name = name[:end]
	for _, word := range secretWords {
		if strings.Contains(strings.ToLower(name), word) {
			return name + " …"
		}
	}
	return line
}
