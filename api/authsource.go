package api

import "time"

// Origin describes a user that an authentication backend or an enrolment has created.
type Origin struct {
	Source    string    `json:"source"`            // one of: ldap, http, broker or enrolment
	Roles     []string  `json:"roles,omitempty"`   // the roles that the source granted to any client of the user
	Rules     []string  `json:"rules,omitempty"`   // the ACL rules that the source granted
	CheckedAt time.Time `json:"checked_at"`        // when the source was last consulted
	Refusal   string    `json:"refusal,omitempty"` // why the source refuses the user, if it does
}

// SourceTest tests a login against the authentication backends.
type SourceTest struct {
	// The user name, which needs a password; without it, only the connections are tested.
	User         string  `json:"user,omitempty" path:"user"`
	Password     []byte  `json:"password,omitempty"`
	PasswordText *string `json:"password_text,omitempty"`
	ClientID     string  `json:"client_id,omitempty"` // the client ID to send to the backends
	Address      string  `json:"address,omitempty"`   // the client's IP address, for ${peerhost}; 192.0.2.1 if empty
}

// The results of a SourceAnswer.
const (
	Answers = "answers"
	Accepts = "accepts"
	Refuses = "refuses"
	Fails   = "fails"
)

// SourceAnswer is the test result of one authentication backend.
type SourceAnswer struct {
	Source  string   `json:"source"`           // one of: ldap, http or broker
	InForce bool     `json:"in_force"`         // the backend is in use, and not only configured
	Result  string   `json:"result"`           // one of: answers (in a test without a user), accepts, refuses or fails
	Detail  string   `json:"detail,omitempty"` // why the backend refused or failed
	Roles   []string `json:"roles,omitempty"`  // the roles that it would grant
	Rules   []string `json:"rules,omitempty"`  // the ACL rules that it would grant
	Took    int64    `json:"took_ms"`          // the duration of the test
}
