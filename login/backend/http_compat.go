package backend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
)

// These are the values of the acc field of a mosquitto-go-auth ACL request, as Mosquitto defines them.
const (
	accRead      = 1
	accWrite     = 2
	accSubscribe = 4
)

// askForPermissions returns the permissions of a login that a service for mosquitto-go-auth or EMQX 4 has accepted. That can
// only allow or deny, not list a user's permissions, so it is queried once, at login, about each of the configured filters.
func (s *httpBackend) askForPermissions(ctx context.Context, l Login) (g auth.Grant, err error) {
	if s.SuperuserURL != "" {
		if is, err := s.isAllowed(ctx, s.SuperuserURL, s.superuserFields(l)); err != nil {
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
			may, err := s.isAllowed(ctx, s.ACLURL, requestFields{"username": l.User, "clientid": l.ClientID, "topic": q.about, "acc": q.acc})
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

// superuserFields returns the fields of the request to superuser_url: the plugin's, or EMQX 4's default ones, or those of
// the login if they are configured.
func (s *httpBackend) superuserFields(l Login) requestFields {
	fields := requestFields{"username": l.User}
	if len(s.Fields) > 0 {
		_, configured := s.loginRequest(l)
		maps.Copy(fields, configured)
	} else if s.EMQX4 {
		fields["clientid"] = l.ClientID
	}
	return fields
}

// isAllowed asks the service about one permission.
func (s *httpBackend) isAllowed(ctx context.Context, address string, fields requestFields) (bool, error) {
	status, body, err := s.send(ctx, address, fields)
	switch {
	case err != nil:
		return false, err
	case s.EMQX4:
		err = parseEMQX4Response(status, body)
	default:
		err = s.parseGoAuthResponse(status, body)
	}
	if errors.Is(err, ErrDenied) && !errors.Is(err, auth.ErrAnswer) || errors.Is(err, ErrUndecided) {
		return false, nil
	}
	return err == nil, err
}

// parseGoAuthResponse returns nil if a response allows the request, and ErrDenied if it denies it. It interprets the
// response as the plugin's backends/http.go does.
func (s *httpBackend) parseGoAuthResponse(status int, body []byte) error {
	switch {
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
		return unusableError(`it is not {"ok":…}: check go_auth`)
	case !answer.OK:
		return fmt.Errorf(`%w (the response does not contain "ok":true)`, ErrDenied)
	}
	return nil
}
