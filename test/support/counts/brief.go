package main

import (
	"fmt"
	"io"
	"regexp"
	"strings"
)

const (
	briefMessages = 10
	briefWidth    = 300
)

// messageStart matches the first line of a t.Log or t.Error.
var messageStart = regexp.MustCompile(`^\s+\w+\.go:\d+: `)

// brief prints each failed test with the first line of its last messages. The full output ends with
// the nodes' server logs, which push the failed assertion out of the excerpt that a CI service shows.
func (s *summary) brief(w io.Writer) {
	for _, key := range s.reports {
		if s.outcomes[key] != failed {
			continue
		}
		var messages []string
		for _, line := range s.output[key] {
			if messageStart.MatchString(line) {
				messages = append(messages, strings.TrimSpace(line))
			}
		}
		fmt.Fprintf(w, "failed: %s %s\n", key.pkg, key.test)
		for _, m := range messages[max(0, len(messages)-briefMessages):] {
			fmt.Fprintf(w, "    %.*s\n", briefWidth, m)
		}
	}
}
