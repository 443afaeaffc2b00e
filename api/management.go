package api

import (
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Management has the operations for interactive administration: filtered lists, previews, and
// edits that are refused if somebody else has changed the object.
type Management struct {
	FindUsers Do[UserQuery, []User]       `pages:"/v1/users" does:"List the users."`
	ShowUser  Do[string, UserDetail]      `rest:"GET /v1/users/{user}" does:"Get a user with its version."`
	FindCerts Do[CertQuery, []ListedCert] `pages:"/v1/certs" does:"List the certificates that the cluster issued or that devices present, by kind, state and expiry."`

	// It needs an admin, because it reveals whether a password is right. The last event has the result, or is a
	// problem.
	PlanSheet Watch[SheetRequest, SheetEvent] `rest:"POST /v1/user-sheets/plan" event:"sheet" limit:"24MiB" does:"Preview the import of a table of users, row by row."`
	// The last event has the result, or is a problem.
	ImportSheet Watch[SheetRequest, SheetEvent] `rest:"POST /v1/user-sheets" event:"sheet" audit:"user/import" limit:"24MiB" does:"Import a table of users. Generated passwords and keys appear only in this response."`

	PreviewAcl Do[AclEdit, AclPreview] `get:"acl/preview" role:"admin" limit:"16MiB" does:"Preview which connected clients would lose access if the rules of a subject were replaced."`
	EditAcl    Do[AclEdit, Change]     `rest:"POST /v1/acls/{subject}/edit" audit:"acl/set" limit:"16MiB" does:"Replace the ACL rules of a subject, unless they differ from the expected ones."`

	ConnectorDefinition Do[string, connector.Definition] `rest:"GET /v1/connectors/{name}/definition" role:"operator" does:"Get the definition of a connector, with (stored) in place of each secret."`
	EditConnector       Do[connector.Edit, Change]       `rest:"PUT /v1/connectors/{name}/definition" audit:"connector/set" limit:"4MiB" does:"Update a connector and keep its stored secrets, unless it has changed since its definition was read."`
}

// The states of a UserQuery. An expiring user is enabled and has an expiry time.
const (
	UserEnabled  = "enabled"
	UserDisabled = "disabled"
	UserExpired  = "expired"
	UserExpiring = "expiring"
)

// UserQuery selects users.
type UserQuery struct {
	Role  string `query:"role"`  // return only users with this role
	State string `query:"state"` // one of: enabled, disabled, expired or expiring (enabled, with an expiry time)

	Tenant string `query:"tenant"` // only those of this tenant, or with the value park, those of no tenant
}

// UserDetail is a user with its version.
type UserDetail struct {
	User
	Version string `json:"version"`         // changes with every edit of the user; send it as if_version
	Owner   string `json:"owner,omitempty"` // the owner of the applied file that manages the user, if any
}

// The states of a certificate.
const (
	CertValid     = "valid"
	CertExpired   = "expired"
	CertRevoked   = "revoked"
	CertUntrusted = "untrusted"
)

// CertQuery selects certificates.
type CertQuery struct {
	Kind      string `query:"kind"`           // one of: client, node, listener or unknown
	State     string `query:"state"`          // one of: valid, expired, revoked or untrusted
	From      string `query:"expires_from"`   // return only certificates that expire at or after this RFC 3339 time
	Before    string `query:"expires_before"` // return only certificates that expire before this RFC 3339 time
	Unrenewed bool   `query:"unrenewed"`      // omit the certificates that have been renewed and are no longer in use
	// Also list the certificates of other CAs that devices have presented.
	Presented bool `query:"presented"`
}

// ListedCert is a certificate and its state.
type ListedCert struct {
	Cert
	State string `json:"state"` // one of: valid, expired, revoked or untrusted (no listener accepts it)
	// The same name has a certificate of this kind that is not revoked and expires later.
	Renewed bool `json:"renewed,omitempty"`
	InUse   bool `json:"in_use,omitempty"` // a device has presented it at its last connection
	Due     bool `json:"due,omitempty"`    // a valid client certificate expires soon enough to raise an alarm
	// For a certificate that the cluster has not issued: the client ID of a device that presented it at its last
	// connection. The subject is then the user name of that device.
	PresentedBy string `json:"presented_by,omitempty"`
}

// PageKey includes the device, because two other CAs can use the same serial number.
func (c ListedCert) PageKey() string { return strings.TrimSuffix(c.Serial+" "+c.PresentedBy, " ") }

// Matches accepts only the beginning of a serial number, and only a long text: a search for 17 means a name.
func (c ListedCert) Matches(text string) bool {
	return contains(c.Subject, text) || contains(c.PresentedBy, text) || len(text) >= 8 && contains(c.Serial[:min(len(c.Serial), len(text))], text)
}

// AclEdit replaces the rules of a subject, unless somebody else has changed them.
type AclEdit struct {
	Subject string   `json:"subject" path:"subject"` // required
	Before  []string `json:"before"`                 // the current rules, as they were listed; omit it for a new subject
	After   []string `json:"after"`                  // required; the new rules; an empty list removes all
}

// Validate refuses a missing list, because an empty one removes all rules of the subject.
func (e AclEdit) Validate() error {
	if e.After == nil {
		return fault.Errorf(fault.Invalid, `the request has no new rules: send them as "after", or "after": [] to remove all`)
	}
	return nil
}

func (e AclEdit) AuditDetail() string { return Acl{Rules: e.After}.AuditDetail() }

// AclPreview is the effect that an edit of ACL rules would have.
type AclPreview struct {
	After    []string     `json:"after"`    // the new rules, as they would be listed
	Users    int          `json:"users"`    // the number of users that the subject applies to, connected or not
	Affected int          `json:"affected"` // the number of devices, connected or not, that would lose access
	Losses   []AccessLoss `json:"losses"`   // up to 100 of those clients
	Unasked  []string     `json:"unasked,omitempty"`
	Warned
	Owner string `json:"owner,omitempty"` // the owner of the applied file that manages the subject, if any
}

// The values of SheetRequest.Existing.
const (
	ExistingKeep   = "keep"
	ExistingUpdate = "update"
	// ExistingReplace also generates new credentials, and revokes the certificates that they replace.
	ExistingReplace = "replace"
)

// The limits of a user import from a file.
const (
	MaxSheetBytes = 16 << 20
	MaxSheetRows  = 100_000
	// MaxSheetListed is how many rows of each action a plan lists.
	MaxSheetListed = 1000
)

// SheetRequest is a file of users, with the options of mqcluster user import.
type SheetRequest struct {
	File []byte `json:"file"` // required; a CSV table or lines of name:password, at most 16 MiB and 100,000 users
	// What to do with existing users, one of: keep (the default), update or replace (also generate new credentials, and
	// revoke the certificates that they replace).
	Existing  string   `json:"existing,omitempty"`
	Roles     []string `json:"roles,omitempty"`              // roles to add to those of every row
	Passwords bool     `json:"generate_passwords,omitempty"` // generate a password for each new user whose row has none
	// Issue a certificate to each new user, and to each updated one that has no valid certificate.
	Certs        bool          `json:"generate_certs,omitempty"`
	CertLifetime time.Duration `json:"cert_lifetime_ns,omitempty"` // how long they are valid; default: a year
	// Their key type, one of: ecdsa (the default), ed25519, rsa, rsa-2048, rsa-3072 or rsa-4096.
	CertAlgorithm string `json:"cert_algorithm,omitempty"`

	Format string `json:"format,omitempty"` // one of: lines or table; default: detected
	// The encoding of a file that is not Unicode, such as gbk, big5, shift_jis, euc-kr or windows-1252. A file with Chinese
	// column names needs none, and is read as GB18030.
	Encoding string `json:"encoding,omitempty"`
	// The algorithm of password hashes from EMQX: plain, bcrypt, md5, sha, sha224, sha256, sha384 or sha512, or one of
	// the last six after pbkdf2-.
	HashAlgorithm string `json:"hash_algorithm,omitempty"`
	SaltPosition  string `json:"salt_position,omitempty"` // for a simple digest, one of: prefix, suffix or disable
	Iterations    int    `json:"iterations,omitempty"`    // the iteration count of PBKDF2
	TimeZone      string `json:"time_zone,omitempty"`     // the IANA time zone of expiry dates without one; default: UTC
	// The version from a plan; the import is refused if one of its users has changed since.
	IfVersion string `json:"if_version,omitempty"`
}

func (SheetRequest) AuditSubject() string { return "sheet" }

// SheetEvent reports the progress of a user import, and what is new since the previous event.
type SheetEvent struct {
	Done        int               `json:"done"`                  // the number of rows processed so far
	Total       int               `json:"total"`                 // the number of valid rows
	Rows        []SheetRow        `json:"rows,omitempty"`        // the rows of a plan, or the new users that an import skips; up to 1000 for each action
	Credentials []SheetCredential `json:"credentials,omitempty"` // for an import: the generated credentials
	CAPEM       string            `json:"ca_pem,omitempty"`      // the ca.pem of the devices, with the first certificates
	Result      *SheetResult      `json:"result,omitempty"`      // the totals, in the last event
}

// SheetRefused is the action of a row that is invalid. The other actions are those of a UserOutcome.
const SheetRefused = "refuse"

// SheetRow is what an import would do with a row. A refused row has only line, action and reason with its code,
// because any of its cells may be a misplaced password.
type SheetRow struct {
	Line        int      `json:"line"`             // the line number in the file
	Action      string   `json:"action"`           // one of: add, change, none, skip or refuse
	Reason      string   `json:"reason,omitempty"` // why the row is refused, worded to follow "line N", or why a new user is skipped
	Name        string   `json:"name,omitempty"`   // the user name
	Roles       []string `json:"roles,omitempty"`
	Expires     string   `json:"expires,omitempty"`     // an RFC 3339 time, or never
	Description string   `json:"description,omitempty"` // what and where the device is
	// What differs in an existing user, each one of: password, roles, expiry, description or certificate.
	Differs []string `json:"differs,omitempty"`
	Coded
}

// SheetCredential is what was generated for one user. The cluster keeps neither the password nor the key.
type SheetCredential struct {
	Name     string `json:"name"`               // the user name
	Password string `json:"password,omitempty"` // the generated password, as plain text
	CertPEM  string `json:"cert_pem,omitempty"` // the issued certificate in PEM
	KeyPEM   string `json:"key_pem,omitempty"`  // its private key in PEM
}

// SheetResult counts the rows, and the credentials that were or would be generated.
type SheetResult struct {
	UserImportResult
	Refused      int      `json:"refused"`              // the number of invalid rows
	Passwords    int      `json:"passwords_generated"`  // the number of generated passwords
	Certificates int      `json:"certificates_issued"`  // the number of issued certificates
	Revoked      int      `json:"certificates_revoked"` // the number of certificates that those replace
	Notes        []string `json:"notes,omitempty"`      // what was ignored or assumed when the file was read
	NoteCodes    []Coded  `json:"note_codes,omitempty"` // the code of each note, in the same order
	Version      string   `json:"version"`              // identifies the state of the file's users; send it as if_version
}
