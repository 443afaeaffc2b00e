package fsm

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/units"
)

// The devices of a watched role raise an alarm when they stay offline. Package alarm counts them. This file has
// the settings, and makes sure that each such device has a record that lasts.

// noOfflineRoles is the value of the setting alarms.offline_roles that turns the offline alarm off.
const noOfflineRoles = "none"

// AnyRole stands for every user among the watched roles, so that users without a role can be watched.
const AnyRole = "*"

// maxOfflineRoles bounds the roles in alarms.offline_roles, because each role has its own alarm.
const maxOfflineRoles = 50

// OfflineAlarmRoles returns the roles whose devices raise an alarm when they stay offline.
func (l Limits) OfflineAlarmRoles() []string { return rolesIn(l.OfflineRoles) }

// rolesIn parses a setting that lists roles.
func rolesIn(v string) (roles []string) {
	if v == noOfflineRoles {
		return nil
	}
	for role := range strings.SplitSeq(v, ",") {
		roles = append(roles, strings.TrimSpace(role))
	}
	slices.Sort(roles)
	return slices.Compact(roles)
}

func rolesSetting(to *string) settingParser {
	return func(v string) (string, error) {
		*to = v
		if roles := rolesIn(v); len(roles) > maxOfflineRoles || auth.ValidRoles(roles) != nil {
			return "", errors.New("is not a valid list of roles: use up to 50 role names separated by commas, " +
				"such as sensor,valve, or none")
		}
		return v, nil
	}
}

func (l *Limits) parseOfflineAfter(v string) (string, error) {
	canonical, err := ageSetting(&l.OfflineAfter, true)(v)
	if err != nil || l.OfflineAfter == 0 {
		return "", fault.ValueNotDuration.New()
	}
	return canonical, nil
}

func (l *Limits) parseOfflineThresholds(v string) (string, error) {
	l.OfflineThresholds = v
	if _, valid := thresholdsIn(v); !valid {
		return "", errors.New("is not a valid list of thresholds: use up to 50 roles, each once and with a duration " +
			"of at least 1s, such as valve=5m,meter=26h, or none")
	}
	return v, nil
}

// thresholdsIn parses a value of alarms.offline_thresholds.
func thresholdsIn(v string) (byRole map[string]time.Duration, valid bool) {
	if byRole = map[string]time.Duration{}; v == noOfflineRoles {
		return byRole, true
	}
	for pair := range strings.SplitSeq(v, ",") {
		at := strings.LastIndexByte(pair, '=')
		role := strings.TrimSpace(pair[:max(at, 0)])
		after, err := units.ParseDuration(strings.TrimSpace(pair[at+1:]))
		if err != nil || after < time.Second || auth.ValidRole(role) != nil || byRole[role] != 0 ||
			strings.Contains(role, "，") { // a Chinese keyboard's comma, which has joined two pairs
			return nil, false
		}
		byRole[role] = after
	}
	return byRole, len(byRole) <= maxOfflineRoles
}

// WatchedRole is a role whose devices raise an alarm when they have been offline for longer than After.
type WatchedRole struct {
	Role  string
	After time.Duration
	// ByUser means that a user counts as one device, whatever client IDs it uses. Otherwise each client ID is one.
	ByUser bool
}

// WatchedRoles returns the roles of alarms.offline_roles and alarms.offline_thresholds, sorted.
func (l Limits) WatchedRoles() (all []WatchedRole) {
	byRole := map[string]time.Duration{}
	for _, role := range l.OfflineAlarmRoles() {
		byRole[role] = l.OfflineAfter
	}
	own, _ := thresholdsIn(l.OfflineThresholds)
	maps.Copy(byRole, own)
	for _, role := range sortedKeys(byRole) {
		all = append(all, WatchedRole{role, byRole[role], slices.Contains(rolesIn(l.OfflineByUser), role)})
	}
	return all
}

// HasRole reports whether the device has a role, through its user or through the JWT of its last connection.
// Each device that is not anonymous has AnyRole.
func (d Device) HasRole(policy *auth.Policy, role string) bool {
	u, _ := policy.User(d.User)
	_, client := policy.SplitClientID(d.Client)
	return role == AnyRole && d.User != "" || hasRole(policy.AsClient(u, client), d.TokenRoles, role)
}

// Who returns the identity of the device's last connection, as far as its record has it. That lacks the rules in a JWT, and
// takes the common name of a certificate to be the user name.
func (d Device) Who() auth.Who {
	who := auth.Who{User: d.GetUser(), ClientID: d.Client}
	if len(d.GetTokenRoles()) > 0 {
		who.Grant = &auth.Grant{Roles: d.TokenRoles}
	}
	if d.GetCert() != nil {
		who.Cert.CN = d.User
	}
	return who
}

func hasRole(u auth.User, tokenRoles []string, role string) bool {
	return slices.Contains(u.Roles, role) || slices.Contains(tokenRoles, role) || u.Grant != nil && slices.Contains(u.Grant.Roles, role)
}

// UserDevicePrefix and a user's name are the ID of a record that stands for all those connections of the user whose
// client IDs get no record, such as assigned ones. Only users with a watched role or a certificate get one.
const UserDevicePrefix = "$user/"

// deviceIDOf returns the ID of the device record that describes the connection of s, if there is to be one.
func (dt *deviceTable) deviceIDOf(s *sess) (id string, has bool) {
	if !s.countsForUser {
		return s.client, dt.tenants.HasDeviceRecord(s.client)
	}
	if dt.level < levelV040 {
		return "", false
	}
	u, _ := dt.objects.policy.User(s.rec.User)
	watched := slices.ContainsFunc(dt.watched, func(w WatchedRole) bool {
		return w.Role == AnyRole && dt.level >= levelV060 || hasRole(u, s.rec.TokenRoles, w.Role)
	})
	id = UserDevicePrefix + s.rec.User
	return id, watched || dt.findDevice(id) != nil
}

// countUserConnection updates userConnections after s has gained or lost a connection.
func (dt *deviceTable) countUserConnection(s *sess) {
	dt.setUserConnection(s, s.rec.Owner != "" && s.rec.User != "" && !dt.tenants.HasDeviceRecord(s.client))
}

// setUserConnection sets whether s counts in the userConnections of its user.
func (dt *deviceTable) setUserConnection(s *sess, counts bool) {
	user := s.rec.User
	switch {
	case counts == s.countsForUser:
	case counts && dt.userConnections == nil:
		dt.userConnections = map[string]int{user: 1}
	case counts:
		dt.userConnections[user]++
	case dt.userConnections[user] == 1:
		delete(dt.userConnections, user)
	default:
		dt.userConnections[user]--
	}
	s.countsForUser = counts
}

// MayBeEvictedEarly reports whether the record of an offline device is among those that expire or are evicted first.
func (d Device) MayBeEvictedEarly() bool { return evictionClass(d.Device) != classReconnected }

// applyDeviceKeep moves records to the class that never expires. The leader chooses them.
func (dt *deviceTable) applyDeviceKeep(c *logpb.DeviceKeep) {
	for _, client := range c.Clients {
		if d := dt.takeDevice(client); d != nil {
			d.Kept = true
			dt.putDevice(client, d)
		}
	}
}

// WasCutOff reports whether an offline device had been at work for a minute when it lost its connection unexpectedly.
func (d Device) WasCutOff() bool {
	return !d.Online() && !isDeliberate(DisconnectReason(d.Reason)) && d.LastSeen()-d.ConnectedAt >= time.Minute.Milliseconds()
}

// isDeliberate reports whether the client or an operator has ended a connection.
func isDeliberate(reason DisconnectReason) bool {
	return slices.Contains([]DisconnectReason{
		ReasonDisconnect, ReasonDisconnectWithWill, ReasonKicked, ReasonSessionEnded, ReasonAccessRevoked, ReasonBanned,
	}, reason)
}

// A sleeping device often loses power without a DISCONNECT. A connection counts as that of such a device if it was in use
// for less than minStay, or for less than both maxWakeTime and the time for which the device had been away before.
const (
	minStay     = 10 * time.Second
	maxWakeTime = 5 * time.Minute
)

// hasLeftOnPurpose reports whether the client of s, whose connection has just ended, is not expected back at once.
func (dt *deviceTable) hasLeftOnPurpose(s *sess, reason DisconnectReason, quietMs int64) bool {
	inUse := dt.now - s.rec.Since
	switch reason {
	case ReasonKeepAlive:
		inUse -= quietMs
	case ReasonClosed, ReasonReset, ReasonNetworkError:
	default:
		return isDeliberate(reason)
	}
	d := s.device
	wasAwayLonger := d.GetDisconnectedAt() != 0 && d.ConnectedAt-d.DisconnectedAt > inUse
	return inUse < minStay.Milliseconds() || inUse < maxWakeTime.Milliseconds() && wasAwayLonger
}

// Departures returns how many clients have left on purpose since the state was loaded: with DISCONNECT, to sleep, or
// because an operator has removed them.
func (s *Store) Departures() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.devices.departures
}

// Timeouts returns how many other connections have ended in silence since the state was loaded, and for how long the last of
// them had been silent.
func (s *Store) Timeouts() (count int64, lastQuiet time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.devices.timeouts, time.Duration(s.state.devices.lastQuietMs) * time.Millisecond
}
