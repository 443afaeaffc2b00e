package backend

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/auth"
)

// securityGroupFlag is the bit in Active Directory's groupType that is clear for a mailing list.
const securityGroupFlag = 0x80000000

// findRoles returns the names of the user's groups, including nested ones, with one search per level. The
// nearest come first, because the first ACL rule that matches decides.
func (d *ldapBackend) findRoles(c ldapConn, u userEntry) (roles []string, err error) {
	if d.GroupBaseDN == "" {
		return nil, nil
	}
	primary, abovePrimary, err := primaryGroupFilters(c, u)
	if err != nil {
		return nil, err
	}
	seen := map[string]bool{}
	for next, later := memberFilters(u.DN)+eqFilter("memberUid", u.name)+primary, abovePrimary; next != ""; next, later = later, "" {
		level := "(|" + next + ")"
		found, err := d.searchGroups(c, level)
		if err != nil {
			return nil, err
		}
		found = slices.DeleteFunc(found, func(e *ldap.Entry) bool { return seen[e.DN] })
		var above strings.Builder
		for _, e := range found {
			seen[e.DN] = true
			above.WriteString(memberFilters(e.DN))
		}
		if later += above.String(); len(seen) > maxSearchEntries {
			// Truncating the list would drop the deny rules of some groups.
			return nil, fmt.Errorf("the user is in more than %d groups: narrow group_base_dn", maxSearchEntries)
		}
		names, err := d.roleNames(c, level, found)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if name != "" && !slices.Contains(roles, name) {
				roles = append(roles, name)
			}
		}
	}
	return roles, auth.ValidRoles(roles)
}

// findGroups returns those of the named groups that exist, in the Roles of the result.
func (d *ldapBackend) findGroups(ctx context.Context, names []string) (Account, error) {
	var filter strings.Builder
	for _, name := range names {
		filter.WriteString(eqFilter(cmp.Or(d.GroupAttribute, "cn"), name) + eqFilter("sAMAccountName", name))
	}
	level := "(|" + filter.String() + ")"
	return d.onAnyServer(ctx, func(c ldapConn) (a Account, err error) {
		if err := d.bindService(ctx, c); err != nil {
			return a, err
		}
		found, err := d.searchGroups(c, level)
		if err == nil {
			a.Roles, err = d.roleNames(c, level, found)
		}
		return a, err
	})
}

// memberFilters returns LDAP filters, to be joined by OR, for the groups that have dn as a member.
func memberFilters(dn string) string { return eqFilter("member", dn) + eqFilter("uniqueMember", dn) }

// primaryGroupFilters returns LDAP filters for the user's primary group, which does not list its members, and
// for its parents. Active Directory needs the latter, as Domain Users is seldom below group_base_dn.
func primaryGroupFilters(c ldapConn, u userEntry) (itself, parents string, err error) {
	if gid := u.stringAttr("gidNumber"); gid != "" {
		itself = "(&(objectClass=posixGroup)" + eqFilter("gidNumber", gid) + ")"
	}
	// The group's SID is the user's SID with the last component replaced by the group's RID.
	sid, rid := []byte(u.stringAttr("objectSid")), u.intAttr("primaryGroupID")
	if len(sid) < 12 || rid == 0 {
		return itself, "", nil
	}
	binary.LittleEndian.PutUint32(sid[len(sid)-4:], uint32(rid))
	var escaped strings.Builder
	for _, b := range sid {
		fmt.Fprintf(&escaped, `\%02x`, b)
	}
	bySID := "(objectSid=" + escaped.String() + ")"
	found, err := searchSubtree(c, domainDN(u.DN), bySID, "cn")
	if len(found) > 0 {
		parents = memberFilters(found[0].DN)
	}
	return itself + bySID, parents, err
}

// searchGroups returns the groups below group_base_dn that match filter, except mailing lists.
func (d *ldapBackend) searchGroups(c ldapConn, filter string) ([]*ldap.Entry, error) {
	found, err := searchSubtree(c, d.GroupBaseDN, filter, cmp.Or(d.GroupAttribute, "cn"), "sAMAccountName", "groupType")
	return slices.DeleteFunc(found, func(e *ldap.Entry) bool {
		kind, err := strconv.ParseInt(e.GetEqualFoldAttributeValue("groupType"), 10, 64)
		return err == nil && kind&securityGroupFlag == 0
	}), err
}

// roleNames returns the sorted role names of the groups that a search with filter has found. group_filter
// applies only here, so that membership through a group that it excludes still counts.
func (d *ldapBackend) roleNames(c ldapConn, filter string, found []*ldap.Entry) (names []string, err error) {
	if d.GroupFilter != "" && len(found) > 0 {
		if found, err = d.searchGroups(c, "(&"+filter+d.GroupFilter+")"); err != nil {
			return nil, err
		}
	}
	var aliases []string
	for _, e := range found {
		name := e.GetEqualFoldAttributeValue(cmp.Or(d.GroupAttribute, "cn"))
		account := e.GetEqualFoldAttributeValue("sAMAccountName")
		if d.GroupAttribute == "" && account != "" && account != name {
			name, aliases = account, append(aliases, name)
		}
		names = append(names, name)
	}
	if aliases, err = d.dropAmbiguousNames(c, aliases); err != nil {
		return nil, err
	}
	return slices.Sorted(slices.Values(append(names, aliases...))), nil
}

// dropAmbiguousNames removes the names that match more than one group. ACL rules may name a group by its cn,
// which Active Directory keeps unique only within one OU.
func (d *ldapBackend) dropAmbiguousNames(c ldapConn, names []string) ([]string, error) {
	if len(names) == 0 {
		return nil, nil
	}
	var filter strings.Builder
	for _, name := range names {
		filter.WriteString(eqFilter("cn", name) + eqFilter("sAMAccountName", name))
	}
	found, err := d.searchGroups(c, "(&(groupType=*)(|"+filter.String()+"))")
	return slices.DeleteFunc(names, func(name string) bool {
		namesakes := 0
		for _, e := range found {
			if matchingValue(e, "cn", name)+matchingValue(e, "sAMAccountName", name) != "" {
				namesakes++
			}
		}
		return namesakes > 1
	}), err
}
