package api

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// ImportBatch is part of the data of another broker or of a backup. Its lists are imported in this order: users,
// acls, retained and sessions. An invalid item fails without affecting the others.
type ImportBatch struct {
	Users    []ImportUser    `json:"users,omitempty"`    // the users to import
	Acls     []Acl           `json:"acls,omitempty"`     // the ACL rules to import
	Retained []ImportMessage `json:"retained,omitempty"` // the retained messages to import
	Sessions []ImportSession `json:"sessions,omitempty"` // the persistent sessions to import
	// Replace existing users, rules and retained messages that differ.
	Overwrite bool `json:"overwrite,omitempty"`
	// Allow users with the role api-viewer, api-operator or api-admin. This is for the cluster's own backups: in another
	// broker's data, such a name is a coincidence.
	APIRoles bool `json:"api_roles,omitempty"`
	// Report the outcomes that the import would have, and change nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

func (b ImportBatch) AuditDetail() string {
	if b.DryRun {
		return "dry run"
	}
	return fmt.Sprintf("%d users, %d ACLs, %d retained messages, %d sessions", len(b.Users), len(b.Acls), len(b.Retained), len(b.Sessions))
}

// ImportUser is a user to import.
type ImportUser struct {
	Name        string    `json:"name"`               // required; the user name
	Hash        string    `json:"hash,omitempty"`     // the password hash; without it, the user has no password
	Disabled    bool      `json:"disabled,omitempty"` // the user cannot log in
	Roles       []string  `json:"roles,omitempty"`
	Expires     time.Time `json:"expires,omitzero"`      // when its access ends; default: unchanged
	Description string    `json:"description,omitempty"` // what and where the device is; default: unchanged

	Tenant string `json:"tenant,omitempty"` // the tenant that it belongs to, which must exist
}

// ImportMessage is a message to import, either retained or queued in a session.
type ImportMessage struct {
	Topic      string  `json:"topic"`                // required
	Payload    []byte  `json:"payload"`              // the payload, which a retained message must have
	Properties []byte  `json:"properties,omitempty"` // the MQTT 5 properties in wire format
	QoS        byte    `json:"qos"`                  // 0, 1 or 2; a message in a session must have 1 or 2
	Retain     bool    `json:"retain,omitempty"`
	Publisher  string  `json:"publisher,omitempty"`
	Expiry     *uint32 `json:"expiry_s,omitempty"`  // the time until it expires; default: never
	PacketID   uint16  `json:"packet_id,omitempty"` // the packet identifier, if the message is in flight
	// 1 if it was sent to the client, or 2 if its PUBREC has arrived too.
	State          byte   `json:"state,omitempty"`
	SubscriptionID uint32 `json:"subscription_id,omitempty"` // the subscription identifier to deliver it with

	Tenant string `json:"tenant,omitempty"` // the tenant under whose prefix a retained message must lie
}

// ImportSession is a persistent session to import. A long queue can be split across several batches.
type ImportSession struct {
	Client string `json:"client"` // required
	User   string `json:"user,omitempty"`
	// Required. The session expiry interval, which must not be 0.
	Expiry        uint32               `json:"expiry_s"`
	Remaining     uint32               `json:"remaining_s"`             // how much of that interval is left
	Subscriptions []ImportSubscription `json:"subscriptions,omitempty"` // its subscriptions, in the first part only
	From          int                  `json:"from,omitempty"`          // the number of queued messages in earlier parts
	Total         int                  `json:"total"`                   // the number of queued messages in all parts
	Queue         []ImportMessage      `json:"queue,omitempty"`         // the queued messages of this part, oldest first
	// QoS 2 messages from the client that await its PUBREL.
	Incoming []ImportMessage `json:"incoming,omitempty"`
}

// ImportSubscription is a subscription of an imported session.
type ImportSubscription struct {
	Filter            string `json:"filter"` // required
	QoS               byte   `json:"qos"`
	ID                uint32 `json:"id,omitempty"` // the subscription identifier, if any
	NoLocal           bool   `json:"no_local,omitempty"`
	RetainAsPublished bool   `json:"retain_as_published,omitempty"`
}

// The states of an ImportOutcome.
const (
	ImportNew     = "new"
	ImportSame    = "same"
	ImportKept    = "kept"
	ImportFailed  = "failed"
	ImportChanged = "changed"
)

// ImportOutcome is the result of importing one item.
type ImportOutcome struct {
	// One of: new, same (it already exists), kept (a different one exists, and stays), changed (a different one was
	// overwritten) or failed.
	State string `json:"state"`
	Why   string `json:"why,omitempty"` // the reason for kept or failed
}

// ImportResult has an outcome for each item of a batch, in the same order.
type ImportResult struct {
	Users    []ImportOutcome `json:"users"`    // the outcomes of the users
	Acls     []ImportOutcome `json:"acls"`     // the outcomes of the ACLs
	Retained []ImportOutcome `json:"retained"` // the outcomes of the retained messages
	Sessions []ImportOutcome `json:"sessions"` // the outcomes of the sessions
	Change
}

// A node applies these checks to an ImportBatch. The importer applies them before it sends anything,
// so that its dry run reports what the import will do.

// Check says why the user cannot be imported. apiRoles is that of the batch.
func (u ImportUser) Check(apiRoles bool) error {
	err := errors.Join(auth.ValidUser(u.Name), auth.ValidRoles(u.Roles), auth.ValidDescription(u.Description))
	if u.Hash != "" {
		err = errors.Join(err, auth.ValidHash(u.Hash))
	}
	if role := UserRole(u.Roles); role != "" && !apiRoles {
		err = errors.Join(err, fmt.Errorf("the role api-%s would give the user access to the dashboard and the API: rename the role and import again", role))
	}
	return err
}

// CheckRetained says why the message cannot be imported as a retained one.
func (m ImportMessage) CheckRetained() error {
	if err := topics.ValidTopic(m.Topic); err != nil {
		return fmt.Errorf("the message cannot be retained: the %w", err)
	}
	if m.QoS > 2 || len(m.Payload) == 0 {
		return errors.New("the message cannot be retained: it is empty, or its QoS is not 0, 1 or 2")
	}
	return nil
}

// Check says why the session, or this part of it, cannot be imported.
func (s ImportSession) Check() error {
	if s.Client == "" || len(s.Client) > 65535 || s.From < 0 || s.Expiry == 0 {
		return errors.New("the session has no client ID or is not persistent")
	}
	for _, sub := range s.Subscriptions {
		if err := topics.ValidFilter(sub.Filter); err != nil {
			return fmt.Errorf("its subscription to %.40q is not valid: the %w", sub.Filter, err)
		}
		if sub.QoS > 2 {
			return fmt.Errorf("its subscription to %.40q is not valid: the QoS is %d", sub.Filter, sub.QoS)
		}
	}
	for _, m := range slices.Concat(s.Queue, s.Incoming) {
		if err := topics.ValidTopic(m.Topic); err != nil {
			return fmt.Errorf("its message on topic %.40q is not valid: the %w", m.Topic, err)
		}
		if m.QoS < 1 || m.QoS > 2 || m.State > 2 {
			return fmt.Errorf("its message on topic %.40q is not valid: it has QoS %d and state %d", m.Topic, m.QoS, m.State)
		}
	}
	return nil
}

// Parse validates the subject and parses the rules.
func (r Acl) Parse() (auth.ACL, error) {
	a := auth.ACL{Subject: r.Subject}
	_, short := tenancy.SplitSubject(r.Subject)
	if err := auth.ValidSubject(short); err != nil {
		return a, err
	}
	for _, text := range r.Rules {
		rule, err := auth.ParseRule(text)
		if err != nil {
			return a, err
		}
		a.Rules = append(a.Rules, rule)
	}
	return a, nil
}
