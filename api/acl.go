package api

import (
	"fmt"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// Acl is the ACL rules of one subject.
type Acl struct {
	Subject string `json:"subject" path:"subject"` // required
	// Required. Rules such as "allow publish sensors/%c/#", in the order of evaluation; an empty list removes all.
	Rules []string `json:"rules"`
}

// Validate refuses missing rules, because an empty list removes all rules of the subject.
func (a Acl) Validate() error {
	if a.Rules == nil {
		return fault.Errorf(fault.Invalid, `the request has no rules: send them as "rules", or "rules": [] to remove all`)
	}
	return nil
}

func (a Acl) AuditDetail() string {
	return fmt.Sprintf("%d rules: %s", len(a.Rules), strings.Join(a.Rules, "; "))
}

func (a Acl) PageKey() string          { return a.Subject }
func (a Acl) Matches(text string) bool { return contains(a.Subject, text) }

// AclQuestion asks whether the ACL rules allow a client an action.
type AclQuestion struct {
	User   string `json:"user"`   // the user name; default: an anonymous client
	Client string `json:"client"` // the client ID, for rules that contain %c
	// Required. One of: publish, subscribe, both, request (only the SUBSCRIBE), receive (only the delivery) or join.
	Action string `json:"action"`
	// The topic to publish to, the filter to subscribe to, or the group to join; never allowed if it is missing or invalid.
	Topic string   `json:"topic"`
	Cert  AclCert  `json:"cert,omitzero"`   // the client's certificate, for rules that refer to it
	Roles []string `json:"roles,omitempty"` // further roles, such as those in a JWT
}

// AclCert has the names in a client's certificate that ACL rules can refer to.
type AclCert struct {
	CN  string `json:"cn,omitempty"`  // the common name
	O   string `json:"o,omitempty"`   // the organisation
	OU  string `json:"ou,omitempty"`  // the organisational unit
	DNS string `json:"dns,omitempty"` // the DNS subject alternative name
}

// AclAnswer is a decision, and the rule that made it.
type AclAnswer struct {
	Allowed bool   `json:"allowed"`           // the action is allowed
	Subject string `json:"subject"`           // the subject of the deciding rule; empty if no rule matched
	Rule    string `json:"rule"`              // the deciding rule; empty if no rule matched
	Reason  string `json:"reason"`            // the decision in words
	Warning string `json:"warning,omitempty"` // set if the user does not exist

	ReasonCodes []Coded `json:"reason_codes,omitempty"` // the code of each clause of the reason
	WarningCode Coded   `json:"warning_code,omitzero"`  // the code of the warning

	Partial bool         `json:"partial,omitempty"` // it is allowed, but some of the topics that the filter matches are withheld
	Request *AclDecision `json:"request,omitempty"` // for subscribe: whether the SUBSCRIBE is accepted
	Receive *AclDecision `json:"receive,omitempty"` // for subscribe: whether any of the messages may be delivered
}

// AclDecision is the decision on one half of a subscription.
type AclDecision struct {
	Allowed bool   `json:"allowed"` // this half is allowed
	Subject string `json:"subject"` // the subject of the deciding rule; empty if no rule matched
	Rule    string `json:"rule"`    // the deciding rule; empty if no rule matched
}

// MaxAclCases is the largest number of cases in an AclTest.
const MaxAclCases = 10_000

// AclTest compares ACL decisions with the expected ones.
type AclTest struct {
	Cases []AclCase `json:"cases"`           // the test cases, at most 10,000
	Rules []Acl     `json:"rules,omitempty"` // replace the current rules of their subjects for this test only
}

// AclCase is a question with its expected answer.
type AclCase struct {
	AclQuestion
	Allowed bool `json:"allowed"`           // the action is expected to be allowed, wholly or in part
	Partial bool `json:"partial,omitempty"` // with allowed: some topics of the filter are expected to be withheld
}

// AclCaseResult is the result of one test case. Results are in the order of the cases.
type AclCaseResult struct {
	AclAnswer
	Passed bool `json:"passed"` // the decision was the expected one
}

// AclVersion is one change of the ACL rules.
type AclVersion struct {
	Version uint64      `json:"version"` // identifies the rules after this change, for a rollback
	At      time.Time   `json:"at"`      // when the change was made
	Actor   string      `json:"actor"`   // who made it, as in the audit log
	Changes []AclChange `json:"changes"` // the subjects whose rules were changed
}

// AclChange is the rules of a subject before and after a change.
type AclChange struct {
	Subject string   `json:"subject"`
	Before  []string `json:"before"` // the previous rules
	After   []string `json:"after"`  // the new rules; empty if they were removed
}

// AclRollback restores an earlier version of the ACL rules.
type AclRollback struct {
	Version *uint64 `json:"version"`                          // required; a version from /v1/acl/history
	Subject string  `json:"subject,omitempty" path:"subject"` // restore only this subject; default: all
}

// Validate refuses a missing version, because version 0 has no rules at all.
func (r AclRollback) Validate() error {
	if r.Version == nil {
		return fault.Errorf(fault.Invalid, "the request has no version: choose one from acl/history")
	}
	return nil
}

func (r AclRollback) AuditDetail() string { return fmt.Sprintf("to version %d", *r.Version) }

// AclRolledBack is the result of a rollback.
type AclRolledBack struct {
	Changes []AclChange `json:"changes"` // the restored subjects; empty if none differed
	Change
}
