package installer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/datadir"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Every step can be repeated, and runs to its end even if the operator's connection does not.

const (
	// readyTimeout allows a node to open a large state, or to fetch it from the leader.
	readyTimeout = 15 * time.Minute
	// settleTimeout allows the cluster to recover from the previous step.
	settleTimeout = 2 * time.Minute
	backupDir     = "/var/backups/mqcluster"
)

// create makes this host's node the first of a new cluster.
func (h *host) create(ctx context.Context, w *wanted) error {
	h.say("creating a new cluster")
	if err := h.install(ctx, w); err != nil {
		return err
	}
	if _, err := run(ctx, asNode("init")...); err != nil { // Its output has a join token, so it is not shown.
		return err
	}
	return h.restart(ctx, w)
}

func asNode(args ...string) []string {
	return append([]string{"runuser", "-u", nodeUser, "--", installedProgram}, args...)
}

// invitation passes from a member to a joining host, through the memory of the operator's machine.
type invitation struct {
	Address, Token string
	// Replace is set if a member of that name has lost its data.
	Replace bool
}

// invite writes an invitation for the named host.
func (h *host) invite(ctx context.Context, name string, out io.Writer) error {
	return await(ctx, h.progress, settleTimeout, func() error {
		status, err := h.status(ctx)
		if err != nil {
			return err
		}
		token, err := run(ctx, installedProgram, "token", "create", "--quiet", "--ttl", "30m")
		if err != nil {
			return err
		}
		return json.NewEncoder(out).Encode(invitation{h.Hosts[h.name] + ":" + meshPort, token, findMember(&status, name) != nil})
	})
}

// join adds this host to the cluster. The data of a node that was removed from that cluster is set aside first.
func (h *host) join(ctx context.Context, w *wanted, in io.Reader) error {
	var invited invitation
	if err := json.NewDecoder(in).Decode(&invited); err != nil {
		return fmt.Errorf("no invitation arrived from a member: %w", err)
	}
	h.say("joining the cluster")
	_ = systemctl(ctx, "stop", nodeUnit) // A new host has no such unit. If a node runs on, join fails.
	if dir := datadir.Dir(dataDir); dir.Initialised() {
		h.say("moving the data of the removed node to %s", dir.Removed())
		if err := errors.Join(dir.MoveToRemoved(), giveToNode(ctx, dir.Removed())); err != nil {
			return err
		}
		var err error
		if w, err = h.wanted(); err != nil { // The old CA key no longer decides about the passphrase.
			return err
		}
	}
	if err := h.install(ctx, w); err != nil {
		return err
	}
	command := asNode("join", invited.Address, "--token", "-")
	if invited.Replace {
		command = append(command, "--replace", h.name)
	}
	if h.name == h.Witness {
		command = append(command, "--witness")
	}
	// The cluster replaces a member only after it has been silent for a while.
	if err := await(ctx, h.progress, settleTimeout, func() error { _, err := runWithInput(ctx, invited.Token, command...); return err }); err != nil {
		return err
	}
	return h.restart(ctx, w)
}

// start brings up a member that is down, which needs no check because it does not count for the quorum.
func (h *host) start(ctx context.Context, w *wanted) error {
	h.say("starting the node, which is down")
	_ = systemctl(ctx, "stop", nodeUnit) // A reinstalled host has no such unit.
	if err := h.install(ctx, w); err != nil {
		return err
	}
	return h.restart(ctx, w)
}

// update changes a running member. It restarts the node only if it must, and only when the others can do without it.
func (h *host) update(ctx context.Context, w *wanted) error {
	if !runsPackage(ctx) {
		if err := h.awaitSafeStop(ctx, w); err != nil {
			return err
		}
		if err := h.install(ctx, w); err != nil {
			return err
		}
		// The package restarts the node, but succeeds even if that fails.
		if !runsPackage(ctx) {
			return h.restart(ctx, w)
		}
		return h.finish(ctx, w)
	}
	if err := h.install(ctx, w); err != nil {
		return err
	}
	changes, err := h.pendingChanges(ctx, w.config)
	if err != nil {
		return err
	}
	if needRestart(changes) || processIsOutdated(ctx, w) {
		if err := h.awaitSafeStop(ctx, w); err != nil {
			return err
		}
		return h.restart(ctx, w)
	}
	if _, err := run(ctx, installedProgram, "config", "apply"); err != nil {
		return err
	}
	return h.finish(ctx, w)
}

func (h *host) awaitSafeStop(ctx context.Context, w *wanted) error {
	h.say("checking that the cluster can do without this node")
	return await(ctx, h.progress, settleTimeout, func() error {
		out, err := run(ctx, packedProgram, "upgrade", "--check", "--to", packedProgram, "--output", "json")
		var checks []api.StopCheck
		_ = json.Unmarshal([]byte(out), &checks) // Without a list, err tells why.
		for _, c := range checks {
			if !c.OK && c.Check == "starts again" && w.hasLowPort() && lacksBindCapability(ctx) {
				err = nil // The running process cannot know that the next one may open the port.
			} else if !c.OK {
				return fmt.Errorf("it is not safe to stop the node: %s: %s", c.Found, c.Remedy)
			}
		}
		return err
	})
}

// install writes the node's files, and installs the package unless the host has it.
func (h *host) install(ctx context.Context, w *wanted) error {
	undo, err := w.writeFiles(ctx)
	if err != nil || hasPackage() && unitProperty(ctx, nodeUnit, "LoadState") == "loaded" {
		return err
	}
	h.say("installing the package")
	command := []string{"dpkg", "--install", "--force-confold", "--force-confdef", packageDir + "/package.deb"}
	if !exists(command[len(command)-1]) {
		command = []string{"rpm", "--upgrade", "--replacepkgs", "--oldpackage", "--replacefiles", packageDir + "/package.rpm"}
	}
	// Automatic updates may hold the package manager's lock for a while.
	if err := await(ctx, h.progress, settleTimeout, func() error { _, err := run(ctx, command...); return err }); err != nil {
		return errors.Join(err, undo()) // The old program may not understand the new file.
	}
	return nil
}

func (h *host) restart(ctx context.Context, w *wanted) error {
	h.say("starting the node with the wanted program and configuration")
	before := unitProperty(ctx, nodeUnit, "InvocationID")
	if err := systemctl(ctx, "restart", "--no-block", nodeUnit); err != nil {
		return err
	}
	err := await(ctx, h.progress, readyTimeout, func() error {
		if id := unitProperty(ctx, nodeUnit, "InvocationID"); id == before || id == "" && hasJob(ctx) {
			return errors.New("the previous process is draining its clients")
		}
		return nil
	})
	if err != nil {
		return err
	}
	return h.finish(ctx, w)
}

func hasJob(ctx context.Context) bool { return unitProperty(ctx, nodeUnit, "Job") != "" }

// finish waits until the node is ready, and completes what needs a running node.
func (h *host) finish(ctx context.Context, w *wanted) error {
	var version string
	err := await(ctx, h.progress, readyTimeout, func() error {
		status, err := h.status(ctx)
		switch state := unitProperty(ctx, nodeUnit, "SubState"); {
		case state == "auto-restart" || state == "failed" || state == "dead" && !hasJob(ctx):
			return permanent{errors.New("the node has stopped")}
		case err != nil:
			return err
		case status.Removed:
			return permanent{errors.New("the node was replaced while it was down: run terraform apply again, which joins it as a new one")}
		case checkListeners(&status) != nil:
			return permanent{checkListeners(&status)}
		case !status.Ready():
			return fmt.Errorf("the node is not ready: %s", strings.Join(status.Reasons, "; "))
		}
		version = status.Version
		return nil
	})
	if err != nil {
		return withJournal(ctx, nodeUnit, err)
	}
	if !w.hasServerNames() {
		h.say("renewing the node's certificate for the new names")
		err = await(ctx, h.progress, settleTimeout, func() error { _, err := run(ctx, installedProgram, "cert", "renew", "--this-node"); return err })
	}
	if err := errors.Join(err, systemctl(ctx, "enable", nodeUnit), w.removeUnusedFiles()); err != nil {
		return err
	}
	h.say("the node is ready, with version %s", version)
	return nil
}

// backUp saves the cluster's state before an upgrade, because only a backup leads back once all nodes are upgraded.
func (h *host) backUp(ctx context.Context, w *wanted) error {
	const target, phraseFile = backupDir + "/before-upgrade.mqb", backupDir + "/before-upgrade.passphrase"
	h.say("writing the backup %s", target)
	if err := os.MkdirAll(backupDir, 0o700); err != nil {
		return err
	}
	key := []string{"--recipient", w.cfg.Backup.Recipient}
	if w.cfg.Backup.Recipient == "" {
		key = []string{"--passphrase-file", phraseFile}
		if !exists(phraseFile) {
			if err := (file{phraseFile, mtls.NewSecret() + "\n", 0o600}).write(); err != nil {
				return err
			}
		}
	}
	_, err := run(ctx, append([]string{packedProgram, "backup", target, "--ca-key", "--history=", "--timeout=1h"}, key...)...)
	return err
}

// retire takes this host out of service. Its data stays. The node leaves last, because a repetition finds the host only
// through the list of members.
func (h *host) retire(ctx context.Context) error {
	h.say("taking the host out of service")
	if err := errors.Join(RemoveEndpoint(ctx), systemctl(ctx, "disable", nodeUnit)); err != nil {
		return err
	}
	if status, err := h.status(ctx); err == nil && status.Quorum {
		err := await(ctx, h.progress, settleTimeout, func() error {
			if _, err := h.status(ctx); errors.Is(err, api.ErrNoNode) { // It has left, but the answer was lost.
				return nil
			}
			_, err := run(ctx, installedProgram, "leave", "--timeout=5m")
			return err
		})
		if err != nil {
			return err
		}
	}
	return systemctl(ctx, "stop", nodeUnit)
}

// forget removes a member that is down, unless it has left by itself.
func (h *host) forget(ctx context.Context, name string) error {
	return await(ctx, h.progress, settleTimeout, func() error {
		status, err := h.status(ctx)
		if err != nil || findMember(&status, name) == nil {
			return err
		}
		if _, err := run(ctx, installedProgram, "leave", name); err != nil {
			return err
		}
		h.say("removed node %s, which is down", name)
		return nil
	})
}

func (h *host) configureEndpoint(ctx context.Context, w *wanted) error {
	h.say("configuring HAProxy and keepalived")
	return w.endpoint.install(ctx, h.progress, installedProgram)
}

// balance spreads the clients again. Uneven numbers harm nobody, so a failure is only reported.
func (h *host) balance(ctx context.Context) {
	h.say("spreading the clients over the nodes")
	if _, err := run(ctx, installedProgram, "balance", "--timeout=10m"); err != nil {
		h.say("warning: %v", err)
	}
}
