package backend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
)

// parseEMQXResponse parses the response of a service that was written for the HTTP authentication of EMQX 5.
// In EMQX, "ignore" passes the login to the next authenticator, as a refusal does here.
func parseEMQXResponse(status int, body []byte, now time.Time) (a Account, err error) {
	switch {
	case status == http.StatusNoContent:
		return a, nil
	case isDenialStatus(status):
		return a, deniedStatusError(status)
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
		ACL       json.RawMessage
	}
	if json.Unmarshal(body, &answer) != nil {
		return a, errors.New(`the response is not in the EMQX 5 JSON format, {"result":…}: for an EMQX 4 service, set go_auth to status`)
	}
	if answer.Result != "allow" {
		return a, fmt.Errorf(`%w (the response does not contain "result":"allow")`, ErrDenied)
	}
	if answer.ExpireAt != nil {
		if *answer.ExpireAt > now.UnixMilli()/2 {
			return a, errors.New("expire_at in the response is not in seconds")
		}
		if a.Expires = time.Unix(*answer.ExpireAt, 0); !a.Expires.After(now) {
			return Account{}, errorOfKind(ErrDenied, "the password expired at %s", a.Expires.UTC().Format(time.RFC3339))
		}
	}
	if answer.Superuser == true || answer.Superuser == "true" {
		a.Grant = superuserGrant()
	} else if a.Rules, err = parseEMQXACL(answer.ACL); err != nil {
		// Without the rule the user could do more than the service allows.
		return Account{}, fmt.Errorf("cannot apply the acl in the response: %w", err)
	}
	return a, nil
}

type emqxRule struct {
	Permission, Action, Topic string
	QoS                       []int
	Retain                    any
}

// parseEMQXACL converts EMQX's acl field, a list of rules or the older object of topics, to ACL rules.
func parseEMQXACL(acl json.RawMessage) (rules []auth.Rule, err error) {
	var list []emqxRule
	if len(acl) > 0 && json.Unmarshal(acl, &list) != nil {
		var old struct{ Pub, Sub, All []string }
		if json.Unmarshal(acl, &old) != nil {
			return nil, errors.New("it is neither a list of rules nor an object with pub, sub and all")
		}
		list = nil
		allow := func(action string, topics []string) {
			for _, topic := range topics {
				list = append(list, emqxRule{Permission: "allow", Action: action, Topic: topic})
			}
		}
		allow("publish", old.Pub)
		allow("subscribe", old.Sub)
		allow("all", old.All)
		list = append(list, emqxRule{Permission: "deny", Action: "all", Topic: "#"})
	}
	for _, r := range list {
		rule, err := r.toACLRule()
		if err != nil {
			return nil, fmt.Errorf("topic %.60q: %w", r.Topic, err)
		}
		rules = append(rules, rule)
	}
	return rules, nil
}

func (r emqxRule) toACLRule() (auth.Rule, error) {
	action := map[string]auth.Action{"publish": auth.Publish, "subscribe": auth.Subscribe, "all": auth.Both}[r.Action]
	topic, literal := strings.CutPrefix(r.Topic, "eq ")
	rule := auth.Rule{Allow: r.Permission == "allow", Action: action, Filter: topic}
	switch {
	case literal:
	case rule.Allow:
		rule.Filter = strings.NewReplacer("${username}", "%u", "${clientid}", "%c").Replace(topic)
	default: // these also match a name with a slash, which must not escape a deny
		rule.Filter = strings.NewReplacer("${username}", "%{user}", "${clientid}", "%{client}").Replace(topic)
	}
	everyQoS := r.QoS == nil || slices.Contains(r.QoS, 0) && slices.Contains(r.QoS, 1) && slices.Contains(r.QoS, 2)
	switch {
	case action == 0, !rule.Allow && r.Permission != "deny":
		return rule, errors.New("the permission or the action is unknown")
	case !everyQoS, r.Retain != nil && r.Retain != "all":
		return rule, errors.New("rules cannot depend on qos or retain")
	case literal && strings.ContainsAny(topic, "+#"):
		return rule, errors.New("eq cannot be used with a wildcard")
	case strings.Contains(topic, "%"), !literal && strings.Contains(rule.Filter, "${"):
		return rule, errors.New("only the placeholders ${username} and ${clientid} are supported, and no percent sign")
	}
	return rule, rule.Validate()
}

// These are the values of the acc field of a mosquitto-go-auth ACL request, as Mosquitto defines them.
const (
	accRead      = 1
	accWrite     = 2
	accSubscribe = 4
)

// checkAsGoAuth checks a login at a service written for the mosquitto-go-auth plugin. That can only allow or
// deny, not list a user's permissions, so it is queried once, at login, about each of the configured filters.
func (s *httpBackend) checkAsGoAuth(ctx context.Context, l Login) (g auth.Grant, err error) {
	endpoint, login := s.loginRequest(l)
	if err := s.callGoAuth(ctx, endpoint, login); err != nil {
		return g, err
	}
	if s.SuperuserURL != "" {
		if is, err := s.goAuthAllows(ctx, s.SuperuserURL, requestFields{"username": l.User}); err != nil {
			return g, err
		} else if is {
			return superuserGrant(), nil
		}
	}
	for _, filter := range s.ACLFilters {
		// Use a topic that only a rule as wide as the filter matches. A service that compares level by level
		// would treat "a/#" as a topic that matches "a/+".
		topic := strings.NewReplacer("+", "mqcluster-probe", "#", "mqcluster-probe/x/x/x", "%u", l.User).Replace(filter)
		for _, q := range []struct {
			acc    int
			about  string
			action auth.Action
		}{{accWrite, topic, auth.Publish}, {accRead, topic, auth.Receive}, {accSubscribe, strings.ReplaceAll(filter, "%u", l.User), auth.Request}} {
			may, err := s.goAuthAllows(ctx, s.ACLURL, requestFields{"username": l.User, "clientid": l.ClientID, "topic": q.about, "acc": q.acc})
			if err != nil {
				return g, err
			}
			if may {
				g.Rules = append(g.Rules, auth.Rule{Allow: true, Action: q.action, Filter: filter})
			}
		}
	}
	return g, nil
}

func (s *httpBackend) goAuthAllows(ctx context.Context, address string, fields requestFields) (bool, error) {
	err := s.callGoAuth(ctx, address, fields)
	if errors.Is(err, ErrDenied) {
		return false, nil
	}
	return err == nil, err
}

// callGoAuth sends one request, and returns nil if it is allowed and ErrDenied if it is denied. It interprets
// the response as the plugin's backends/http.go does.
func (s *httpBackend) callGoAuth(ctx context.Context, address string, fields requestFields) error {
	status, body, err := s.send(ctx, address, fields)
	switch {
	case err != nil:
		return err
	case isDenialStatus(status):
		return deniedStatusError(status)
	case status/100 != 2:
		return statusError(status)
	}
	if err := checkBodyForDenial(body); err != nil {
		return err
	}
	var answer struct{ OK bool }
	switch {
	case s.GoAuth == "text" && strings.TrimSpace(string(body)) != "ok":
		return fmt.Errorf(`%w (the response is not "ok")`, ErrDenied)
	case s.GoAuth != "json":
		return nil
	case json.Unmarshal(body, &answer) != nil:
		return errors.New(`the response is not {"ok":…}: check go_auth`)
	case !answer.OK:
		return fmt.Errorf(`%w (the response does not contain "ok":true)`, ErrDenied)
	}
	return nil
}
