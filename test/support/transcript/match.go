package transcript

import "strings"

// SharedGroup takes a shared subscription's filter apart; name is empty for others.
func SharedGroup(filter string) (name, plain string) {
	rest, ok := strings.CutPrefix(filter, "$share/")
	if !ok {
		return "", filter
	}
	name, plain, _ = strings.Cut(rest, "/")
	return name, plain
}

// Matches reports whether a topic matches a filter without its group [MQTT-4.7].
func Matches(filter, topic string) bool {
	if strings.HasPrefix(topic, "$") && (strings.HasPrefix(filter, "+") || strings.HasPrefix(filter, "#")) {
		return false
	}
	f, t := strings.Split(filter, "/"), strings.Split(topic, "/")
	for i, level := range f {
		if level == "#" {
			return true
		}
		if i >= len(t) || level != "+" && level != t[i] {
			return false
		}
	}
	return len(f) == len(t)
}
