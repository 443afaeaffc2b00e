package auth

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Action is a bit set of the operations that an ACL rule applies to.
type Action byte

// Subscribe applies both to subscriptions and to deliveries. Request applies to subscriptions only, and
// Receive to deliveries only. They express ACLs like Mosquitto's, where a client may subscribe to # and then
// receives only what it may read. Join applies to the group of a shared subscription: its filter is a group's
// name, or # for all groups. Unlike the others, it is allowed if no rule matches.
const (
	Publish   Action = 1
	Subscribe Action = 2
	Both      Action = Publish | Subscribe
	Receive   Action = 4
	Request   Action = 8
	Join      Action = 16
)

// These are the actions of the rules that decide a SUBSCRIBE, and of those that decide a delivery.
const (
	subscribeActions = Subscribe | Request
	deliveryActions  = Subscribe | Receive
)

// Parts returns a with the Subscribe bit replaced by its two parts, Request and Receive.
func (a Action) Parts() Action {
	if a&Subscribe != 0 {
		return a&^Subscribe | Request | Receive
	}
	return a
}

// actionWords maps each action to its keyword in the text form of a rule.
var actionWords = map[Action]string{
	Publish: "publish", Subscribe: "subscribe", Both: "both", Receive: "receive", Request: "request", Join: "join",
}

// String returns the action's keyword in the text form of a rule, such as "publish".
func (a Action) String() string {
	if word, ok := actionWords[a]; ok {
		return word
	}
	return "action(" + strconv.Itoa(int(a)) + ")"
}

// ParseAction is the inverse of Action.String.
func ParseAction(word string) (Action, error) {
	for a, known := range actionWords {
		if word == known {
			return a, nil
		}
	}
	return 0, fault.ActionInvalid.New(word)
}

// Rule is an ACL rule: it allows or denies an action on the topics that Filter matches. In Filter, %u is the
// user name and %c the client ID; %{user} and %{client} are the same, but accept names that contain /.
// %{cert.cn}, %{cert.o}, %{cert.ou} and %{cert.san.dns} are fields of the client certificate. A rule with an
// empty placeholder matches nothing. A first level of $+ matches any unreserved one that begins with $.
type Rule struct {
	Allow  bool
	Action Action
	Filter string
}

// Validate checks that the action is known and that the filter is a valid, non-shared topic filter.
func (r Rule) Validate() error {
	if actionWords[r.Action] == "" {
		return fmt.Errorf("unknown action %v: use publish, subscribe, both, receive, request or join", r.Action)
	}
	if !utf8.ValidString(r.Filter) {
		return fmt.Errorf("filter %.40q is not valid UTF-8", r.Filter)
	}
	if r.Action == Join && r.Filter != "#" && !isGroupName(r.Filter) {
		return fmt.Errorf("%.40q is not a group: give only the GROUP of $share/GROUP/FILTER, or # for all groups", r.Filter)
	}
	if group, inner, shared := topics.SplitShared(r.Filter); shared {
		return fmt.Errorf("filter %.40q is a shared subscription of group %.20q: rules apply to topics, so use %.40q, "+
			"and the action join for the group", r.Filter, group, inner)
	}
	filter := r.Filter
	if r.AnyDollar() {
		filter = filter[1:]
	}
	if err := topics.ValidFilter(filter); err != nil {
		return fault.FilterInvalid.New(r.Filter, err)
	}
	return nil
}

func isGroupName(name string) bool { return name != "" && !strings.ContainsAny(name, "/+#") }

// coversGroup reports whether the filter of a Join rule matches a group, even one whose name begins with $.
func coversGroup(filter, group string) bool { return filter == "#" || filter == group }

// String returns the text form, such as "allow publish sensors/%c/#". The filter is quoted as in Go if
// ParseRule could not read it back otherwise.
func (r Rule) String() string {
	word := "deny"
	if r.Allow {
		word = "allow"
	}
	filter := r.Filter
	if plain := strings.TrimSpace(filter); plain != filter || plain == "" || plain[0] == '"' || strings.ContainsFunc(plain, unicode.IsControl) || !utf8.ValidString(plain) {
		filter = strconv.Quote(filter)
	}
	return word + " " + r.Action.String() + " " + filter
}

// ParseRule parses the text form of a rule: "allow" or "deny", an action such as "publish", and a filter,
// which may contain spaces. An error names the wrong word and the valid choices.
func ParseRule(text string) (Rule, error) {
	first, rest := cutWord(text)
	second, filter := cutWord(rest)
	var r Rule
	switch first {
	case "allow":
		r.Allow = true
	case "deny":
	case "":
		return Rule{}, fmt.Errorf("the rule is empty: expected allow or deny, then publish, subscribe or both, then a filter")
	default:
		return Rule{}, fault.RuleNoEffect.New(text, first)
	}
	var err error
	if second == "" {
		return Rule{}, fault.RuleNoAction.New(text, first)
	}
	if r.Action, err = ParseAction(second); err != nil {
		return Rule{}, fmt.Errorf("rule %.60q: %w", text, err)
	}
	if filter == "" {
		return Rule{}, fault.RuleNoFilter.New(text, second)
	}
	r.Filter = filter
	if filter[0] == '"' {
		if r.Filter, err = strconv.Unquote(filter); err != nil {
			return Rule{}, fmt.Errorf("rule %.60q: filter %.40s is incorrectly quoted: end it with a quote and escape any quotes inside it as \\\"", text, filter)
		}
	}
	// Validate does not check placeholders, so that rules stored before %{NAME} existed stay valid.
	if err := errors.Join(r.Validate(), checkPlaceholders(r.Filter)); err != nil {
		return Rule{}, fmt.Errorf("rule %.60q: %w", text, err)
	}
	return r, nil
}

func cutWord(text string) (first, rest string) {
	text = strings.TrimSpace(text)
	i := strings.IndexFunc(text, unicode.IsSpace)
	if i < 0 {
		return text, ""
	}
	return text[:i], strings.TrimSpace(text[i:])
}
