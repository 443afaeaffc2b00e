package problems

import (
	"cmp"
	"hash/fnv"
	"maps"
	"slices"
	"time"
)

// Trouble summarises a current problem with one reason across all affected clients. Alarms are based on it.
type Trouble struct {
	Kind   string `json:"kind"`
	Reason string `json:"reason"`
	What   string `json:"what"`
	Remedy string `json:"remedy"`
	// Whom has a hash of each affected device's name, or of the address if it has none, up to maxAffected.
	// Names has a few of them as text. Addresses is set if all of them are addresses.
	Whom      []uint32  `json:"whom"`
	Names     []string  `json:"names"`
	Addresses bool      `json:"addresses,omitempty"`
	Count     int64     `json:"count"` // since Since
	Since     time.Time `json:"since"`
	Last      time.Time `json:"last"`
	// Users has the user of each of Names that has one.
	Users map[string]string `json:"users,omitempty"`
	// Unresolved is set if a known device is affected, and has not got through since. It may have been long ago.
	Unresolved bool `json:"unresolved,omitempty"`
}

// TroubleOf returns the Trouble that consists of one entry. device is the name of its device, or "". A name that is not
// the client ID can be shared, and counts once for each address.
func TroubleOf(e *Entry, device string) Trouble {
	name := cmp.Or(device, e.Source)
	h := fnv.New32a()
	_, _ = h.Write([]byte(name)) // it never fails
	if device != "" && device != e.Client {
		_, _ = h.Write([]byte("\x00" + e.Source))
	}
	t := Trouble{
		Kind: e.Kind, Reason: e.Reason, What: e.What, Remedy: e.Remedy, Whom: []uint32{h.Sum32()}, Names: []string{name},
		Addresses: device == "", Count: e.Lately, Since: e.Since, Last: e.Last,
	}
	if e.User != "" {
		t.Users = map[string]string{name: e.User}
	}
	return t
}

const (
	maxAffected = 1000
	maxNames    = 3
	// An alarm needs minRepeats reports per client on average, or minAffected clients.
	minRepeats  = 3
	minAffected = 5
	// maxGroupsAge is how old the result of Troubles may be if the registry has more than maxAffected entries.
	maxGroupsAge = 3 * time.Second
)

// Troubles returns the problems that were reported in the last three minutes, grouped by reason. It leaves out
// those of the ignored devices, and QueueUnreadable, for which a node of 0.6.0 would raise an alarm as for any problem
// of KindQueue. deviceName returns the name of a client's device, or "".
func (b *Registry) Troubles(deviceName func(client, user string) string, ignored ...string) (all []Trouble) {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	// Every node asks for this at about the same time, and a storm fills the registry.
	if now := b.now(); b.recent.Len() <= maxAffected || now.Sub(b.groupedAt) > maxGroupsAge {
		b.groups, b.groupedAt = b.groupRecent(now, deviceName, ignored), now
	}
	groups := b.groups
	b.mu.Unlock()
	for _, t := range groups {
		t.Kind, t.Reason, t.What, t.Remedy = Explain(t.Reason, t.What)
		all = MergeTrouble(all, t)
	}
	return all
}

// groupRecent merges the recent entries by reason and cause. What holds the cause. The caller holds mu.
func (b *Registry) groupRecent(now time.Time, deviceName func(client, user string) string, ignored []string) (groups []Trouble) {
	for _, e := range slices.Backward(b.recent.Keys()) {
		if now.Sub(e.last) > QuietTimeout {
			break // the remaining entries are older still
		}
		device, user, cause := deviceName(e.client, e.user), e.user, e.cause
		if e.certificate.Serial != "" {
			cause = certificateCause(e.code)
			// The handshake failed before the client gave its ID, so the name in its certificate stands for the device. With
			// another fault, the certificate may be from a CA that uses the same names for other devices.
			if e.code == "expired" || e.code == "revoked" {
				device, user = e.certificate.Name, e.certificate.Name
			}
		}
		if e.lately < minReportCount(e.reason) || e.reason == QueueUnreadable || slices.Contains(ignored, device) {
			continue
		}
		groups = MergeTrouble(groups, TroubleOf(&Entry{
			Reason: e.reason, What: cause, Client: e.client, User: user, Source: e.source.name,
			Lately: e.lately, Since: e.since, Last: e.last,
		}, device))
	}
	return groups
}

// certificateCause returns the cause and the remedy that all refused certificates with a code have in common. The text of
// an entry names its own certificate, so each device would be a Trouble of its own.
func certificateCause(code string) string {
	switch code {
	case "expired":
		return "the client certificate has expired: renew it, and install it on the device"
	case "revoked":
		return "the client certificate was revoked: switch the device off if it was replaced or retired, or else issue a new certificate"
	case "unknown_authority":
		return "the client certificate is from a CA that is not trusted: issue one from a trusted CA, or add the CA to client_ca_file"
	case "insecure_signature":
		return "the client certificate has an insecure signature, such as SHA-1: have its CA reissue it with SHA-256"
	case "wrong_usage":
		return "the client certificate is not valid for clients: issue one whose extended key usage includes clientAuth"
	}
	return "the client certificate is not accepted: look up the reason for each device"
}

// MergeTrouble adds the clients and counts of t to the element of all with the same reason and text, or appends a copy of t.
func MergeTrouble(all []Trouble, t Trouble) []Trouble {
	i := slices.IndexFunc(all, func(o Trouble) bool { return o.Reason == t.Reason && o.What == t.What })
	if i < 0 {
		t.Whom, t.Names, t.Users = slices.Clone(t.Whom), slices.Clone(t.Names), maps.Clone(t.Users)
		return append(all, t)
	}
	o := &all[i]
	for _, w := range t.Whom {
		if len(o.Whom) < maxAffected && !slices.Contains(o.Whom, w) {
			o.Whom = append(o.Whom, w)
		}
	}
	for _, n := range t.Names {
		if len(o.Names) < maxNames && !slices.Contains(o.Names, n) {
			if o.Names = append(o.Names, n); o.Users == nil {
				o.Users = map[string]string{}
			}
			o.Users[n] = t.Users[n]
		}
	}
	o.Addresses, o.Unresolved = o.Addresses && t.Addresses, o.Unresolved || t.Unresolved
	o.Count += t.Count
	if t.Since.Before(o.Since) {
		o.Since = t.Since
	}
	if t.Last.After(o.Last) {
		o.Last = t.Last
	}
	return all
}

// IsPersistent reports whether the problem recurs, or affects many clients, and so may deserve an alarm.
func (t *Trouble) IsPersistent() bool {
	return t.Unresolved || len(t.Whom) >= minAffected || t.Count >= minRepeats*int64(len(t.Whom))
}
