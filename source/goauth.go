package source

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
)

// A service that was written for the plugin mosquitto-go-auth answers yes or no, and cannot list
// a user's rights. So it is asked about a list of filters, once, at login.

// What its field acc asks about: Mosquitto's numbers.
const (
	accRead      = 1
	accWrite     = 2
	accSubscribe = 4
)

func (s *service) checkAsGoAuth(ctx context.Context, l Login, login fields) (g auth.Grant, err error) {
	if ok, err := s.agrees(ctx, s.URL, login); err != nil || !ok {
		return g, cmp.Or(err, ErrDenied)
	}
	if s.SuperuserURL != "" {
		if is, err := s.agrees(ctx, s.SuperuserURL, fields{"username": l.User}); err != nil {
			return g, err
		} else if is {
			return auth.Grant{Rules: []auth.Rule{{Allow: true, Action: auth.Both, Filter: "#"}, {Allow: true, Action: auth.Subscribe, Filter: "$SYS/#"}}}, nil
		}
	}
	for _, filter := range s.ACLFilters {
		// A topic that only a rule as wide as the filter matches: to a service that compares
		// levels, "a/#" is a topic below "a/+".
		topic := strings.NewReplacer("+", "mqcluster-probe", "#", "mqcluster-probe/x/x/x", "%u", l.User).Replace(filter)
		for _, q := range []struct {
			acc    int
			about  string
			action auth.Action
		}{{accWrite, topic, auth.Publish}, {accRead, topic, auth.Receive}, {accSubscribe, strings.ReplaceAll(filter, "%u", l.User), auth.Request}} {
			may, err := s.agrees(ctx, s.ACLURL, fields{"username": l.User, "clientid": l.ClientID, "topic": q.about, "acc": q.acc})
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

func (s *service) agrees(ctx context.Context, address string, what fields) (bool, error) {
	status, body, err := s.post(ctx, address, what)
	var answer struct{ OK *bool }
	switch {
	case err != nil:
		return false, err
	case status/100 == 4 && status != http.StatusRequestTimeout && status != http.StatusTooManyRequests:
		return false, nil
	case status != http.StatusOK:
		return false, unexpected(status)
	case s.GoAuth == "text":
		return strings.TrimSpace(string(body)) == "ok", nil
	case json.Unmarshal(body, &answer) == nil && answer.OK != nil:
		return *answer.OK, nil // also where the mode was set wrong
	case s.GoAuth == "json":
		return false, errors.New(`its answer is not {"ok":…}: check go_auth`)
	}
	return true, nil
}
