package topics

import "strings"

// QueueAsShared translates EMQX's $queue/FILTER to the shared subscription of FILTER in the group $queue, which is what
// EMQX takes it for. It returns any other filter unchanged, and false.
func QueueAsShared(filter string) (shared string, isQueue bool) {
	if !strings.HasPrefix(filter, "$queue/") {
		return filter, false
	}
	return sharePrefix + filter, true
}
