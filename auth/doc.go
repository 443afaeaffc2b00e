// Package auth authenticates and authorises clients. It has password hashes and their verification
// ([Verifier]), the cache of verified passwords ([Memory]), limits on password guessing ([Throttle]), and
// users, roles and ACL rules compiled into a [Policy]. It does no I/O and starts no goroutine: its callers
// store the users and rules, and receive the passwords.
//
// A user's "source" is the authentication backend that it came from, such as an LDAP directory.
package auth

import (
	"errors"
	"fmt"
)

// These errors are the reasons for refusing a client.
var (
	// ErrNoCredentials means that the client presented nothing to authenticate with.
	ErrNoCredentials = errors.New("the client sent no user name or password: configure them in the client, or configure the listener to take the user name from a client certificate")
	// ErrUnknownUser means that no user has the name that the client sent.
	ErrUnknownUser = errors.New("the user does not exist: create it with \"mqcluster user add\"")
	// ErrDisabled means that the user exists, but an operator has disabled it.
	ErrDisabled = errors.New("the user is disabled: an operator must enable it again")
	// ErrExpired means that the user's expiry date has passed.
	ErrExpired = errors.New("the user has expired: set a new date with \"mqcluster user expire\"")
	// ErrSource means that the user's authentication backend (a directory or an HTTP service) rejected the
	// password or the account. It is wrapped with the reason.
	ErrSource = errors.New("the user's authentication backend rejected the login")
	// ErrAnswer means that an HTTP backend has answered with something that cannot be applied, such as an invalid rule.
	ErrAnswer = errors.New("the answer cannot be applied")
	// ErrWrongPassword means that the password does not match the user's hash, or that the user has none.
	ErrWrongPassword = errors.New("the password is wrong: check it, or set a new one with \"mqcluster user passwd\"")
	// ErrProof means that a credential such as a JWT or a SCRAM proof is invalid. It is wrapped with the reason.
	ErrProof = errors.New("the client failed to prove its identity")
	// ErrUsernameMismatch means that the client sent another user name than its certificate has. It wraps ErrProof.
	ErrUsernameMismatch = fmt.Errorf("%w", ErrProof)
	// ErrThrottled means that too many recent logins for this user, or from this address, have failed.
	ErrThrottled = errors.New("too many failed logins for this user or address: find out who is making the attempts, and wait before retrying")
	// ErrMethod means that the requested MQTT 5 enhanced authentication method is not enabled.
	ErrMethod = errors.New("the authentication method is not enabled: see the auth.scram setting")
	// ErrUnavailable means that something needed to verify the credentials, such as a backend, is temporarily
	// unavailable. It is wrapped with the cause.
	ErrUnavailable = errors.New("the credentials cannot be verified right now")
	// ErrBusy means that the queue of passwords waiting for verification is full.
	ErrBusy = errors.New("too many clients are logging in concurrently: try again in a few seconds")
	// ErrWithheld means that the password was not sent to the directory, because another failure could lock
	// the account there. It wraps ErrBusy.
	ErrWithheld = fmt.Errorf("%w", ErrBusy)
	// ErrHash means that a stored hash is malformed, has an unknown format, or has a cost outside the limits.
	// It is wrapped with the reason.
	ErrHash = errors.New("unusable password hash")
)
