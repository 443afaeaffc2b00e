package fsm

import (
	"fmt"
	"runtime/debug"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// PanicError is passed to Deps.Halt for a bug that made apply panic. Every node that applies the entry is likely to
// meet it, at every start. The entry is never skipped, because its effect is unknown.
type PanicError struct {
	// Index is the Raft log entry. If the panic came while several were stored or delivered, it is the first of them.
	Index uint64
	// Command names the kind of command, and Client its client. Each is empty if there is none.
	Command, Client string
	Value           any // what was passed to panic
}

// Error implements error.
func (e *PanicError) Error() string {
	what := ""
	switch {
	case e.Client != "":
		what = fmt.Sprintf(" (%s of client %.128q)", e.Command, e.Client)
	case e.Command != "":
		what = " (" + e.Command + ")"
	}
	return fmt.Sprintf("a bug in mqcluster prevents applying Raft log entry %d%s: %v. Report it with the server log. "+
		"If every node stops here, install a corrected version, or see mqcluster recover --help for --before %d", e.Index, what, e.Value, e.Index)
}

// haltOnPanic is deferred by applyEntries, which holds the lock. It turns a panic into Deps.Halt.
func (s *Store) haltOnPanic(a *applier) {
	value := recover()
	if value == nil {
		return
	}
	if s.halted != nil { // Halt itself has panicked, as its default does.
		panic(value)
	}
	err := &PanicError{Index: a.blamed, Value: value}
	err.Command, err.Client = DescribeCommand(a.command)
	s.deps.Logger.Error("panic while applying the Raft log", "index", err.Index, "panic", value, "stack", string(debug.Stack()))
	s.haltApply(err)
}

// haltApply calls Deps.Halt. In case that returns, it also keeps later entries from being applied to a state that
// lacks this one. The caller holds the lock.
func (s *Store) haltApply(err error) {
	s.halted = err
	s.deps.Halt(err)
}

// DescribeCommand returns the kind of a command, such as "publish", and the ID of its client if it has one.
func DescribeCommand(it *logpb.Item) (kind, client string) {
	if it.GetKind() == nil {
		return "", ""
	}
	m := it.ProtoReflect()
	field := m.WhichOneof(m.Descriptor().Oneofs().ByName("kind"))
	if field.Kind() == protoreflect.MessageKind {
		if c, ok := m.Get(field).Message().Interface().(interface{ GetClient() string }); ok {
			client = c.GetClient()
		}
	}
	if delayed := it.GetDelayedPut(); delayed != nil {
		client = delayed.GetMessage().GetClient()
	}
	return string(field.Name()), client
}
