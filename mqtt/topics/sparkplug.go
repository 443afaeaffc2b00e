package topics

import "strings"

// SparkplugNamespace is the level with which a Sparkplug B device begins its topics.
const SparkplugNamespace = "spBv1.0"

// CutSparkplug splits a topic or filter before its level SparkplugNamespace. prefix is what a tenant or a bridge has put
// in front, with its final slash, and may be empty. A name that begins with $ is never a Sparkplug topic.
func CutSparkplug(name string) (prefix, rest string, ok bool) {
	const level = "/" + SparkplugNamespace + "/"
	if strings.HasPrefix(name, level[1:]) {
		return "", name, true
	}
	if at := strings.Index(name, level); at >= 0 && name[0] != '$' {
		return name[:at+1], name[at+1:], true
	}
	return "", name, false
}

// NamesSparkplugPrefix reports whether a filter asks for Sparkplug topics behind a prefix. One that begins with a wildcard
// does not, or a tenant could add rows to the park's tables under the names of the park's devices.
func NamesSparkplugPrefix(filter string) bool {
	first, _, _ := strings.Cut(filter, "/")
	return first != SparkplugNamespace && first != "+" && first != "#"
}
