package backend

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"
)

// These are the messages for ErrAccountDenied.
const (
	accountDisabled = "the account is disabled"
	accountExpired  = "the account has expired"
	accountLocked   = "the account is locked"
	passwordExpired = "the password has expired"
	passwordReset   = "the password must be changed"
)

// These are bits of Active Directory's userAccountControl and msDS-User-Account-Control-Computed.
const (
	flagDisabled        = 0x2
	flagLocked          = 0x10
	flagPasswordExpired = 0x800000
)

// permanentLockTime is the pwdAccountLockedTime of a lock that only an administrator can lift.
const permanentLockTime = "000001010000Z"

// userAttributes lists the attributes to request for each user. A server omits those that it does not know.
func userAttributes() []string {
	return []string{
		"sAMAccountName", "objectSid", "primaryGroupID", "userAccountControl", "msDS-User-Account-Control-Computed",
		"accountExpires", "pwdLastSet", "badPwdCount", "badPasswordTime", // Active Directory
		"pwdAccountLockedTime", "pwdChangedTime", "pwdFailureTime", "pwdEndTime", // OpenLDAP's ppolicy
		"gidNumber", "shadowExpire", // RFC 2307
		"nsAccountLock", "entryCSN", "modifyTimestamp",
	}
}

func (u userEntry) stringAttr(attribute string) string {
	return u.GetEqualFoldAttributeValue(attribute)
}

func (u userEntry) intAttr(attribute string) int64 {
	n, _ := strconv.ParseInt(u.stringAttr(attribute), 10, 64)
	return n
}

// fileTimeAttr parses an Active Directory time, in units of 100 ns since 1601. It returns zero for "never".
func (u userEntry) fileTimeAttr(attribute string) time.Time {
	const secondsTo1970 = 11_644_473_600
	n := u.intAttr(attribute)
	if n <= 0 || n == math.MaxInt64 {
		return time.Time{}
	}
	return time.Unix(n/10_000_000-secondsTo1970, 0)
}

func parseGeneralizedTime(value string) time.Time {
	t, _ := time.Parse("20060102150405Z0700", value)
	return t
}

// checkUsable returns ErrAccountDenied for a disabled, locked or expired account, or an expired password.
func (u userEntry) checkUsable(now time.Time) error {
	past := func(t time.Time) bool { return !t.IsZero() && !t.After(now) }
	computed, lastDay := u.intAttr("msDS-User-Account-Control-Computed"), u.intAttr("shadowExpire")
	switch {
	case u.intAttr("userAccountControl")&flagDisabled != 0, strings.EqualFold(u.stringAttr("nsAccountLock"), "true"):
		return errorOfKind(ErrAccountDenied, accountDisabled)
	case past(u.fileTimeAttr("accountExpires")), past(parseGeneralizedTime(u.stringAttr("pwdEndTime"))), lastDay > 0 && lastDay <= now.Unix()/86400:
		return errorOfKind(ErrAccountDenied, accountExpired)
	case computed&flagLocked != 0, u.stringAttr("pwdAccountLockedTime") == permanentLockTime:
		return errorOfKind(ErrAccountDenied, accountLocked)
	case computed&flagPasswordExpired != 0 && u.stringAttr("pwdLastSet") == "0":
		return errorOfKind(ErrAccountDenied, passwordReset)
	case computed&flagPasswordExpired != 0:
		return errorOfKind(ErrAccountDenied, passwordExpired)
	}
	return nil
}

// state extracts the password version, the failed binds and the lock from the entry.
func (u userEntry) state() accountState {
	s := accountState{
		passwordVersion: u.stringAttr("pwdLastSet") + u.stringAttr("pwdChangedTime"), entryVersion: u.stringAttr("entryCSN") + u.stringAttr("modifyTimestamp"),
		failures: int(u.intAttr("badPwdCount")), lastFailure: u.fileTimeAttr("badPasswordTime"),
		// Only a bind shows whether such a lock has expired.
		locked: u.stringAttr("pwdAccountLockedTime") != "",
	}
	for _, value := range u.GetEqualFoldAttributeValues("pwdFailureTime") {
		if s.failures++; parseGeneralizedTime(value).After(s.lastFailure) {
			s.lastFailure = parseGeneralizedTime(value)
		}
	}
	return s
}

// simpleBind performs an LDAP simple bind. A refusal is returned as ErrDenied with the directory's reason.
func simpleBind(c ldapConn, dn, password string) error {
	result, err := c.SimpleBind(&ldap.SimpleBindRequest{Username: dn, Password: password, Controls: []ldap.Control{ldap.NewControlBeheraPasswordPolicy()}})
	if result != nil {
		if control, ok := ldap.FindControl(result.Controls, ldap.ControlTypeBeheraPasswordPolicy).(*ldap.ControlBeheraPasswordPolicy); ok {
			reasons := map[int8]string{ldap.BeheraPasswordExpired: passwordExpired, ldap.BeheraAccountLocked: accountLocked, ldap.BeheraChangeAfterReset: passwordReset}
			if text := reasons[control.Error]; text != "" {
				return errorOfKind(ErrAccountDenied, "%s", text)
			}
		}
	}
	refused, is := errors.AsType[*ldap.Error](err)
	if !is {
		return err
	}
	switch refused.ResultCode {
	case ldap.LDAPResultInvalidCredentials:
		return parseInvalidCredentials(refused.Error())
	case ldap.LDAPResultNoSuchObject:
		return errWrongPassword
	case ldap.LDAPResultInappropriateAuthentication, ldap.LDAPResultConstraintViolation, ldap.LDAPResultUnwillingToPerform:
		// Some servers report a locked account with these codes.
		return errorOfKind(ErrDenied, "the directory rejected the bind: %.200q", refused.Error())
	}
	return fmt.Errorf("bind: %w", err)
}

// parseInvalidCredentials maps the message of LDAP result 49 to an error. Active Directory puts a Windows
// error code into it, as in "AcceptSecurityContext error, data 533, v4563".
func parseInvalidCredentials(message string) error {
	_, code, _ := strings.Cut(message, ", data ")
	code, _, _ = strings.Cut(code, ",")
	text, known := map[string]string{
		"530": "the account may not log in at this time",
		"531": "the account may not log in from this computer",
		"532": passwordExpired,
		"533": accountDisabled,
		"701": accountExpired,
		"773": passwordReset,
		"775": accountLocked,
	}[code]
	switch {
	case code == "525":
		return errorOfKind(errNoSuchUser, "no such user (data 525)")
	case known:
		return errorOfKind(ErrAccountDenied, "%s (data %s)", text, code)
	case code != "":
		return fmt.Errorf("%w (data %.8s)", errWrongPassword, code)
	}
	return errWrongPassword
}
