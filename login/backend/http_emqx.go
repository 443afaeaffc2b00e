package backend

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
)

// parseEMQX4Response returns nil if a service that was written for EMQX 4 accepts a request. As in emqx_auth_http.erl of
// 4.4.19, only status 200 does, and only the body "ignore" leaves the login to others.
func parseEMQX4Response(status int, body []byte) error {
	switch {
	case status == http.StatusOK:
		return checkBodyForDenial(body)
	case status == http.StatusInternalServerError:
		return ErrUndecided
	case status/100 == 5, status/100 == 3, status == http.StatusRequestTimeout:
		return statusError(status)
	}
	return fmt.Errorf("%w (%w)", ErrDeniedFinally, statusError(status))
}

var emqxForm = regexp.MustCompile(`^(?:is_superuser=(\w*)&result=allow|result=allow(?:&is_superuser=(\w*))?)$`)

// parseEMQXResponse parses the response of a service that was written for the HTTP authentication of EMQX 5.
// In EMQX, "ignore" passes the login to the next authenticator, as a refusal does here.
func parseEMQXResponse(status int, body []byte, now time.Time) (a Account, err error) {
	switch {
	case status == http.StatusNoContent:
		return a, nil
	case isDenialStatus(status):
		return a, deniedStatusError(status)
	case status == http.StatusInternalServerError:
		return a, ErrUndecided
	case status != http.StatusOK:
		return a, statusError(status)
	}
	if err := checkBodyForDenial(body); err != nil {
		return a, err
	}
	var answer struct {
		Result    string
		Superuser any    `json:"is_superuser"`
		ExpireAt  *int64 `json:"expire_at"`
		ACL       any
	}
	// EMQX also takes a form, in which no field but these two can be valid.
	if form := emqxForm.FindSubmatch(body); form != nil {
		body = fmt.Appendf(nil, `{"result":"allow","is_superuser":"%s%s"}`, form[1], form[2])
	}
	var wrongType *json.UnmarshalTypeError
	switch err := json.Unmarshal(body, &answer); {
	case errors.As(err, &wrongType) && wrongType.Field != "":
		return a, unusableError("its field %s has the wrong type", wrongType.Field)
	case err != nil:
		return a, unusableError(`it is not in the EMQX 5 JSON format, {"result":…}: for an EMQX 4 service, set emqx4 instead of emqx`)
	case answer.Result != "allow":
		return a, fmt.Errorf(`%w (the response does not contain "result":"allow")`, ErrDenied)
	case answer.ExpireAt == nil:
	case *answer.ExpireAt > now.UnixMilli()/2:
		return a, unusableError("expire_at is not in seconds")
	default:
		if a.Expires = time.Unix(*answer.ExpireAt, 0); !a.Expires.After(now) {
			return Account{}, errorOfKind(ErrDeniedFinally, "the password expired at %s", a.Expires.UTC().Format(time.RFC3339))
		}
	}
	superuser := fmt.Sprint(answer.Superuser)
	if number, _ := strconv.Atoi(superuser); superuser == "true" || number > 0 {
		a.Grant = superuserGrant()
	} else if a.Rules, err = parseEMQXACL(answer.ACL); err != nil {
		return Account{}, unusableError("acl: %v", err)
	}
	return a, nil
}

// parseEMQXACL converts EMQX's acl field, a list of rules or the older object of topics, to ACL rules.
func parseEMQXACL(acl any) (rules []auth.Rule, err error) {
	switch acl := acl.(type) {
	case nil:
		return nil, nil
	case map[string]any:
		return parseEMQXTopics(acl)
	case []any:
		for i, rule := range acl {
			fields, _ := rule.(map[string]any) // Anything else lacks a permission.
			if rules, err = appendEMQXRule(rules, fields); err != nil {
				return nil, fmt.Errorf("rule %d: %w", i+1, err)
			}
		}
		return rules, nil
	}
	return nil, errors.New("it is neither a list of rules nor an object with pub, sub and all")
}

// parseEMQXTopics converts the older form of the acl field, which denies every topic that it does not list.
func parseEMQXTopics(byAction map[string]any) (rules []auth.Rule, err error) {
	actions := []string{"pub", "sub", "all"}
	if err := checkFieldNames(byAction, actions...); err != nil {
		return nil, err
	}
	for _, action := range actions {
		if topics := byAction[action]; topics != nil {
			if rules, err = appendEMQXRule(rules, map[string]any{"permission": "allow", "action": action, "topics": topics}); err != nil {
				return nil, fmt.Errorf("%s: %w", action, err)
			}
		}
	}
	return append(rules, rulesForAllTopics(false)...), nil
}

// checkFieldNames refuses an unknown field unless it is null, because it may be a condition, such as ipaddr.
func checkFieldNames(fields map[string]any, known ...string) error {
	for name, value := range fields {
		if value != nil && !slices.Contains(known, name) {
			return fmt.Errorf("the field %.40q is not supported", name)
		}
	}
	return nil
}

// emqxActions has the spellings of emqx_authz_rule_raw.erl in 5.8.6.
var emqxActions = map[string]auth.Action{
	"publish": auth.Publish, "pub": auth.Publish, "subscribe": auth.Subscribe, "sub": auth.Subscribe, "all": auth.Both,
}

// appendEMQXRule appends an ACL rule for each topic of one of EMQX's rules.
func appendEMQXRule(rules []auth.Rule, fields map[string]any) ([]auth.Rule, error) {
	if err := checkFieldNames(fields, "permission", "action", "topic", "topics", "qos", "retain"); err != nil {
		return nil, err
	}
	action, _ := fields["action"].(string)
	rule := auth.Rule{Allow: fields["permission"] == "allow", Action: emqxActions[action]}
	topics, isList := fields["topics"].([]any)
	if fields["topic"] != nil || !isList {
		topics = []any{fields["topic"]}
	}
	qos := fmt.Sprint(fields["qos"]) // a number, a list, or a text such as "0,1"
	everyQoS := fields["qos"] == nil || strings.Contains(qos, "0") && strings.Contains(qos, "1") && strings.Contains(qos, "2")
	switch {
	case rule.Action == 0, !rule.Allow && fields["permission"] != "deny":
		return nil, errors.New("the permission or the action is unknown")
	case !everyQoS, fields["retain"] != nil && fields["retain"] != "all" && rule.Action != auth.Subscribe:
		return nil, errors.New("rules cannot depend on qos or retain")
	}
	for _, topic := range topics {
		text, isText := topic.(string)
		if !isText {
			return nil, errors.New("a topic is missing, or is not a string")
		}
		var err error
		if rule.Filter, err = emqxFilter(text, rule.Allow); err == nil {
			err = rule.Validate()
		}
		if err != nil {
			return nil, fmt.Errorf("topic %.60q: %w", text, err)
		}
		rules = append(rules, rule)
		// Up to EMQX 5.8.0, a leading wildcard also matches a level that begins with $, and from 5.8.2 it does not. Each rule
		// gets the meaning that permits less.
		if !rule.Allow && strings.HasPrefix(rule.Filter, "#") {
			rules = append(rules, auth.Rule{Action: rule.Action, Filter: "$+/#"})
		} else if !rule.Allow && strings.HasPrefix(rule.Filter, "+") {
			rules = append(rules, auth.Rule{Action: rule.Action, Filter: "$" + rule.Filter})
		}
	}
	return rules, nil
}

var (
	emqxAllowPlaceholders = strings.NewReplacer("${username}", "%u", "${clientid}", "%c")
	// These also match a name with a slash, which must not escape a deny.
	emqxDenyPlaceholders = strings.NewReplacer("${username}", "%{user}", "${clientid}", "%{client}")
)

// emqxFilter converts the topic of one of EMQX's rules to a filter.
func emqxFilter(topic string, allow bool) (string, error) {
	topic, literal := strings.CutPrefix(topic, "eq ")
	filter := topic
	switch {
	case literal && strings.ContainsAny(topic, "+#"):
		return "", errors.New("eq cannot be used with a wildcard")
	case literal:
	case allow:
		filter = emqxAllowPlaceholders.Replace(topic)
	default:
		filter = emqxDenyPlaceholders.Replace(topic)
	}
	if strings.Contains(topic, "%") || !literal && strings.Contains(filter, "${") {
		return "", errors.New("only the placeholders ${username} and ${clientid} are supported, and no percent sign")
	}
	return filter, nil
}
