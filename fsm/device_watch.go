package fsm

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/units"
)

// The devices of a watched role raise an alarm when they stay offline. Package alarm counts them. This file has
// the settings, and makes sure that each such device has a record that lasts.

// noOfflineRoles is the value of the setting alarms.offline_roles that turns the offline alarm off.
const noOfflineRoles = "none"

// maxOfflineRoles bounds the roles in alarms.offline_roles, because each role has its own alarm.
const maxOfflineRoles = 50

// OfflineAlarmRoles returns the roles whose devices raise an alarm when they stay offline.
func (l Limits) OfflineAlarmRoles() (roles []string) {
	if l.OfflineRoles == noOfflineRoles {
		return nil
	}
	for role := range strings.SplitSeq(l.OfflineRoles, ",") {
		roles = append(roles, strings.TrimSpace(role))
	}
	slices.Sort(roles)
	return slices.Compact(roles)
}

func (l *Limits) parseOfflineRoles(v string) (string, error) {
	l.OfflineRoles = v
	if roles := l.OfflineAlarmRoles(); len(roles) > maxOfflineRoles || auth.ValidRoles(roles) != nil {
		return "", errors.New("is not a valid list of roles: use up to 50 role names separated by commas, " +
			"such as sensor,valve, or none")
	}
	return v, nil
}

func (l *Limits) parseOfflineAfter(v string) (string, error) {
	canonical, err := ageSetting(&l.OfflineAfter, true)(v)
	if err != nil || l.OfflineAfter == 0 {
		return "", errors.New("is not a valid duration: use at least 1s, such as 15m, 12h or 2d")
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
		all = append(all, WatchedRole{role, byRole[role]})
	}
	return all
}

// HasRole reports whether the device has a role, through its user or through the JWT of its last connection.
func (d Device) HasRole(policy *auth.Policy, role string) bool {
	u, _ := policy.User(d.User)
	return hasRole(u, d.TokenRoles, role)
}

func hasRole(u auth.User, tokenRoles []string, role string) bool {
	return slices.Contains(u.Roles, role) || slices.Contains(tokenRoles, role) || u.Grant != nil && slices.Contains(u.Grant.Roles, role)
}

// UserDevicePrefix and a user's name are the ID of a record that stands for all those connections of the user whose
// client IDs get no record, such as assigned ones. Only users with a watched role get one.
const UserDevicePrefix = "$user/"

// deviceIDOf returns the ID of the device record that describes the connection of s, if there is to be one.
func (a *applier) deviceIDOf(s *sess) (id string, has bool) {
	if !s.countsForUser {
		return s.client, a.tenants.HasDeviceRecord(s.client)
	}
	if a.level < LevelV040 {
		return "", false
	}
	u, _ := a.policy.User(s.rec.User)
	watched := slices.ContainsFunc(a.devices.watched, func(w WatchedRole) bool { return hasRole(u, s.rec.TokenRoles, w.Role) })
	id = UserDevicePrefix + s.rec.User
	return id, watched || a.findDevice(id) != nil
}

// countUserConnection updates userConnections after s has gained or lost a connection.
func (st *state) countUserConnection(s *sess) {
	x, user := &st.devices, s.rec.User
	counts := s.rec.Owner != "" && user != "" && !st.tenants.HasDeviceRecord(s.client)
	switch {
	case counts == s.countsForUser:
	case counts && x.userConnections == nil:
		x.userConnections = map[string]int{user: 1}
	case counts:
		x.userConnections[user]++
	case x.userConnections[user] == 1:
		delete(x.userConnections, user)
	default:
		x.userConnections[user]--
	}
	s.countsForUser = counts
}

// MayBeEvictedEarly reports whether the record of an offline device is among those that expire or are evicted first.
func (d Device) MayBeEvictedEarly() bool { return evictionClass(d.Device) != classReconnected }

// applyDeviceKeep moves records to the class that never expires. The leader chooses them, because it takes all the
// records of a user to tell a dead device from a client ID that its device has replaced.
func (a *applier) applyDeviceKeep(c *logpb.DeviceKeep) {
	for _, client := range c.Clients {
		if d := a.takeDevice(client); d != nil {
			d.Kept = true
			a.putDevice(client, d)
		}
	}
}
