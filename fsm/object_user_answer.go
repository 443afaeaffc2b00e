package fsm

import (
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// An HTTP backend often gives many clients the same long list of rules. From levelV060, such an answer is a record of its
// own, to which users and logins refer by Origin.answer. In memory they also have its roles and rules, which they share.

// storedAnswer is an answer with the number of users and logins that refer to it.
type storedAnswer struct {
	grant      *logpb.Origin // has only roles and rules
	references int
}

func grantIn(o *logpb.Origin) auth.Grant { return auth.Grant{Roles: o.Roles, Rules: rulesOf(o.Rules)} }

// storeWithAnswer writes the record of a user or a login in place of old, which may be nil. It may change rec.Origin.
func (ot *objectTable) storeWithAnswer(key []byte, rec, old *logpb.User) {
	defer ot.releaseAnswer(old.GetOrigin().GetAnswer())
	o, digest := rec.Origin, rec.Origin.GetAnswer()
	if digest == "" && o.GetSource() == auth.FromHTTP && ot.reached >= levelV060 {
		digest = new(grantIn(o)).Digest()
	}
	if digest == "" {
		ot.batch.setProto(key, rec)
		return
	}
	if ot.answers[digest] == nil {
		ot.answers[digest] = &storedAnswer{grant: &logpb.Origin{Roles: o.Roles, Rules: o.Rules}}
		ot.batch.setProto(namedKey(keyAnswer, digest), ot.answers[digest].grant)
	}
	rec.Origin = &logpb.Origin{Source: o.Source, Aliases: o.Aliases, Refusal: o.Refusal, Answer: digest}
	ot.batch.setProto(key, rec)
	ot.resolveAnswer(rec)
}

// resolveAnswer gives rec the roles and rules of the answer to which it refers, if any, and counts that reference.
func (ot *objectTable) resolveAnswer(rec *logpb.User) *logpb.User {
	if s := ot.answers[rec.Origin.GetAnswer()]; s != nil {
		s.references++
		rec.Origin.Roles, rec.Origin.Rules = s.grant.Roles, s.grant.Rules
	}
	return rec
}

// releaseAnswer removes a reference to the answer with this digest, if there is one, and deletes it with the last.
func (ot *objectTable) releaseAnswer(digest string) {
	s := ot.answers[digest]
	if s == nil {
		return
	}
	if s.references--; s.references == 0 {
		delete(ot.answers, digest)
		ot.batch.del(namedKey(keyAnswer, digest))
	}
}
