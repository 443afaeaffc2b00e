package fsm

import (
	_ "embed"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// refusal marks an error with a code as the reason why apply refused a command.
type refusal struct{ error }

// Unwrap makes the error match both its reason and ErrRefused.
func (r refusal) Unwrap() []error { return []error{r.error, ErrRefused} }

// refused returns the error with which apply rejects a command. It has the given code and matches ErrRefused.
func refused(code fault.Code, values ...any) error { return refusal{code.New(values...)} }

// auditOutcome returns what the audit log stores for a command that ended with err, which is nil or has a code.
func (al *auditLog) auditOutcome(by *logpb.By, err error) *logpb.AuditPut {
	if err == nil {
		return &logpb.AuditPut{By: by}
	}
	e := fault.From(err)
	put := &logpb.AuditPut{By: by, Outcome: string(e.Code), Code: string(e.Code), Args: e.Args}
	if released, ok := releasedOutcome(e.Code); ok && !al.storesErrorCodes() {
		put.Outcome = released.Sentence(e.Args)
	}
	return put
}

// storesErrorCodes reports whether audit records get a code and arguments instead of a sentence. It goes by the current
// level, not by the highest one reached: an older node that joins or is downgraded later stores sentences, so from
// that entry on, all nodes must do so again.
func (cm *common) storesErrorCodes() bool { return cm.level >= levelV040 }

//go:embed released_outcomes.txt
var releasedOutcomes string

// releasedOutcome returns the frozen wording that released versions store for a refusal.
func releasedOutcome(code fault.Code) (d fault.Definition, found bool) {
	_, rest, found := strings.Cut(releasedOutcomes, "\n"+string(code)+"|")
	line, _, _ := strings.Cut(rest, "\n")
	params, format, _ := strings.Cut(line, "|")
	return fault.Definition{Format: strings.ReplaceAll(format, "%d", "%s"), Params: strings.Fields(params)}, found
}
