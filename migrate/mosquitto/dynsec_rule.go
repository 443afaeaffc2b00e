package mosquitto

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// deniesAccess reports whether the rule denies publishing, receiving or subscribing.
func (a aclJSON) deniesAccess() bool {
	return !a.Allow && slices.Contains([]string{PublishClientSend, PublishClientReceive, SubscribeLiteral, SubscribePattern}, a.Type)
}

// translate returns the rule as it is imported, without any $share prefix, and the verdict with its reason.
// placeholders is set if the Mosquitto version that wrote the rule expands %u and %c.
func (a DynsecACL) translate(placeholders bool) (DynsecACL, Verdict, string) {
	group, inner, shared := topics.SplitShared(a.Topic)
	if !shared {
		v, why := a.checkSupport(placeholders)
		return a, v, why
	}
	// The plugin matches subscribe rules against the whole filter, and other rules against real topics.
	if a.Type == SubscribePattern && group == "#" && inner == "" {
		inner = "#"
	}
	if a.Type == PublishClientSend || a.Type == PublishClientReceive || inner == "" {
		return a, NotNeeded, "the rule has no effect, because it matches no topic and no shared subscription"
	}
	a.Topic = inner
	v, why := a.checkSupport(placeholders)
	if v == Taken {
		why += "; rules in mqcluster apply to topics, so it applies to subscriptions to " + inner +
			" in any group or in none: to restrict the group, add join rules with mqcluster acl add"
	}
	return a, v, why
}

// checkSupport decides whether mqcluster can express this rule, and returns the verdict with its reason.
func (a DynsecACL) checkSupport(placeholders bool) (Verdict, string) {
	if err := topics.ValidFilter(a.Topic); err != nil {
		return NotSupported, fmt.Sprintf("the %v: correct the rule", err)
	}
	if _, _, shared := topics.SplitShared(a.Topic); shared {
		return NotSupported, "the filter contains a nested shared subscription: correct the rule"
	}
	if why := a.placeholderConflict(placeholders); why != "" {
		return NotSupported, why
	}
	wild := strings.ContainsAny(a.Topic, "+#")
	switch a.Type {
	case PublishClientSend, PublishClientReceive, SubscribePattern:
		return Taken, "imported as a rule of the role"
	case SubscribeLiteral:
		switch {
		case !wild:
			return Taken, "imported as a rule of the role"
		case a.Allow:
			return Taken, "imported as a rule of the role; it also allows narrower filters, whereas mosquitto allowed only this exact filter"
		}
		return NotSupported, "mqcluster cannot deny one exact wildcard filter, because the rule would also deny all narrower filters: allow the permitted filters instead, and all others are denied"
	case UnsubscribeLiteral, UnsubscribePattern:
		if a.Allow {
			return NotNeeded, "clients can always unsubscribe"
		}
		return NotSupported, "clients can always unsubscribe: no action is needed unless you rely on denying this"
	}
	return NotSupported, "unknown rule type: add the rule with mqcluster acl add"
}

// placeholderConflict says why mqcluster would read a % in the topic unlike Mosquitto, or returns "".
func (a DynsecACL) placeholderConflict(placeholders bool) string {
	if strings.Contains(a.Topic, "%{") {
		return "%{ starts a placeholder in mqcluster rules, but is plain text in mosquitto: rename the topic"
	}
	if !strings.Contains(a.Topic, "%u") && !strings.Contains(a.Topic, "%c") {
		return ""
	}
	if !placeholders || a.Type == SubscribeLiteral {
		return "%u and %c are placeholders in mqcluster rules, but not in this mosquitto rule: rename the topic or, if placeholders were intended, add the rule with mqcluster acl add"
	}
	if slices.ContainsFunc(strings.Split(a.Topic, "/"), func(level string) bool {
		return level != "%u" && level != "%c" && (strings.Contains(level, "%u") || strings.Contains(level, "%c"))
	}) {
		return "%u and %c are placeholders in mosquitto only when they form a whole topic level: rename the topic or, if placeholders were intended, add the rule with mqcluster acl add"
	}
	return ""
}
