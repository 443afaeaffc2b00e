package mosquitto

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Access is the permission that a line of an ACL file grants or denies.
type Access byte

// The values of Access. Deny forbids both reading and writing.
const (
	Read Access = 1 << iota
	Write
	Deny

	ReadWrite = Read | Write
)

// Rule is a topic or pattern line of an ACL file. Package migrate converts it to a rule of the cluster.
type Rule struct {
	Line   int
	Access Access
	Topic  string
}

// ACL is a parsed ACL file. Mosquitto checks the rules of the client's user (Anonymous if it has none) and
// then Patterns, with deny rules first in each list. The first match decides, and no match denies. SUBSCRIBE
// itself is always allowed, because read access is checked at each delivery.
type ACL struct {
	Anonymous []Rule
	Users     []UserRules // in the order of the file
	// Patterns apply to all clients. %u and %c stand for the user name and the client ID.
	Patterns []Rule
}

// UserRules holds the rules that follow the "user" lines with one name in an ACL file.
type UserRules struct {
	Line  int // of the first "user" line
	Name  string
	Rules []Rule
}

// ParseACL parses an ACL file, and returns a note for each line that is not blank or a comment. Each list has
// its deny rules first, as Mosquitto evaluates them. A line that cannot be imported appears only in the
// notes.
func ParseACL(file string, data []byte) (*ACL, []Note) {
	p := aclParser{acl: new(ACL), userIndex: map[string]int{}, user: noUser}
	var notes []Note
	for n, line := range numberedLines(data) {
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		p.subject = ""
		v, why := p.parseLine(n, line)
		note := newNote(file, n, line, v, why)
		if p.subject != "" {
			note.Key = RulesKey(p.subject)
		}
		if v == NotSupported {
			note.DeniedSubject = p.rejectLine(line)
		}
		notes = append(notes, note)
	}
	sortDenyFirst(p.acl.Anonymous)
	sortDenyFirst(p.acl.Patterns)
	for _, u := range p.acl.Users {
		sortDenyFirst(u.Rules)
	}
	return p.acl, notes
}

func sortDenyFirst(rules []Rule) {
	slices.SortStableFunc(rules, func(a, b Rule) int {
		return int(b.Access&Deny) - int(a.Access&Deny)
	})
}

// aclParser holds the state of ParseACL between lines.
type aclParser struct {
	acl       *ACL
	userIndex map[string]int // maps a user name to its index in acl.Users
	user      int            // index of the current section's user, or noUser or unknownUser
	// subject is the ACL subject ("user:NAME", "anonymous" or "*") that the last line was imported for, if any.
	subject string
}

// The values of aclParser.user that are not indexes.
const (
	noUser      = -1 // before the first user line
	unknownUser = -2 // after a user line that cannot be parsed
)

// rejectLine handles a line that cannot be imported. A user line ends the current section. For what may be a
// deny rule, it returns the ACL subject that would gain access without the rule.
func (p *aclParser) rejectLine(line string) (restricts string) {
	words := strings.Fields(strings.ToLower(line))
	switch {
	case strings.HasPrefix(words[0], "user"):
		p.user = unknownUser // The following rules must not go to the previous user.
		return ""
	case !slices.Contains(words[:min(len(words), 2)], "deny"):
		return ""
	case words[0] == "pattern", p.user == unknownUser:
		return "*"
	case p.user == noUser:
		return "anonymous"
	}
	return "user:" + p.acl.Users[p.user].Name
}

// parseLine adds line n, which is not blank or a comment, to the ACL, and returns the verdict and reason.
func (p *aclParser) parseLine(n int, line string) (Verdict, string) {
	if len(line) > maxLine {
		return NotSupported, fmt.Sprintf("the line is longer than %d bytes: add the rule with mqcluster acl add", maxLine)
	}
	word, rest, _ := strings.Cut(strings.Trim(line, " "), " ")
	rest = strings.TrimRight(rest, " \t")
	rest = strings.TrimLeft(rest, " ")
	switch word {
	case "user":
		return p.parseUser(n, rest)
	case "topic", "pattern":
		return p.parseRule(n, word, rest)
	}
	return NotSupported, fmt.Sprintf("a line must begin with user, topic or pattern followed by a space, but this one begins with %.20q: mosquitto also rejects this file; correct the line", word)
}

// parseUser handles a "user" line, which starts or continues that user's section.
func (p *aclParser) parseUser(n int, name string) (Verdict, string) {
	if name == "" {
		return NotSupported, "the user name is missing: mosquitto also rejects this file; correct the line"
	}
	i, known := p.userIndex[name]
	if !known {
		i = len(p.acl.Users)
		p.userIndex[name] = i
		p.acl.Users = append(p.acl.Users, UserRules{Line: n, Name: name})
	}
	p.user, p.subject = i, "user:"+name
	return Taken, fmt.Sprintf("the following rules belong to user:%s", name)
}

// parseRule handles a "topic" or "pattern" line. rest is the optional access type followed by the topic.
func (p *aclParser) parseRule(n int, keyword, rest string) (Verdict, string) {
	access := ReadWrite
	if first, topic, more := strings.Cut(rest, " "); more {
		switch first {
		case "read":
			access, rest = Read, topic
		case "write":
			access, rest = Write, topic
		case "readwrite":
			rest = topic
		case "deny":
			access, rest = Deny, topic
		default:
			return NotSupported, fmt.Sprintf("%.20q is not read, write, readwrite or deny, one of which is required before a topic that contains spaces: mosquitto also rejects this file; correct the line", first)
		}
		rest = strings.TrimLeft(rest, " ")
	}
	if v, why := checkRuleTopic(rest, keyword == "pattern"); v != Taken {
		return v, why
	}
	r := Rule{Line: n, Access: access, Topic: rest}
	if keyword == "pattern" {
		p.acl.Patterns, p.subject = append(p.acl.Patterns, r), "*"
		why := "imported as a rule of *"
		if !strings.Contains(rest, "%u") && !strings.Contains(rest, "%c") {
			why += " (without %u or %c, it is the same for every client)"
		}
		return Taken, why
	}
	if p.user == unknownUser {
		return NotSupported, "the user line before it cannot be read: correct that line"
	}
	if p.user == noUser {
		p.acl.Anonymous, p.subject = append(p.acl.Anonymous, r), "anonymous"
		return Taken, "imported as a rule of anonymous (clients without a user name)"
	}
	u := &p.acl.Users[p.user]
	u.Rules, p.subject = append(u.Rules, r), "user:"+u.Name
	return Taken, "imported as a rule of user:" + u.Name
}

// checkRuleTopic returns Taken if the topic of an ACL line is valid and means the same in an mqcluster rule.
// Otherwise it returns the verdict with the reason. pattern is set for a "pattern" line.
func checkRuleTopic(topic string, pattern bool) (Verdict, string) {
	err := topics.ValidFilter(topic)
	switch _, _, shared := topics.SplitShared(topic); {
	case shared:
		return NotNeeded, "the line has no effect in mosquitto, which checks each message of a shared subscription against the lines for the message's own topic; so does mqcluster"
	case errors.Is(err, topics.ErrEmpty), errors.Is(err, topics.ErrMultiEnd), errors.Is(err, topics.ErrPlusLevel):
		return NotSupported, fmt.Sprintf("the %v: mosquitto also rejects this file; correct the line", err)
	case err != nil:
		return NotSupported, fmt.Sprintf("the %v: correct the line", err)
	case strings.Contains(topic, "%{"):
		return NotSupported, "%{ starts a placeholder in all mqcluster rules, but is plain text in mosquitto: rename the topic"
	case !pattern && (strings.Contains(topic, "%u") || strings.Contains(topic, "%c")):
		return NotSupported, "%u and %c are placeholders in all mqcluster rules, but only in pattern lines in mosquitto: rename the topic"
	}
	return Taken, ""
}
