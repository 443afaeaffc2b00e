//go:build linux

package e2e

import (
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// defaultCells are the cells that run unless -run names subtests of TestDamageMatrix.
var defaultCells = []string{
	"node.json/flipped/follower/all-up",
	"raft.db/missing/leader/one-down",
	"raft.db/flipped/follower/all-up",
	"journal-1/truncated/leader/all-up",
	"log-segment/empty/follower/one-down",
	"snapshot-manifest/missing/leader/all-up",
	"state-manifest/older/follower/all-up",
	"state-shared-table/flipped/leader/one-down",
	"history-segment/truncated/follower/one-down",
}

// A damageCell is one subtest of the matrix.
type damageCell struct {
	kind            fileKind
	way             damageWay
	leader, oneDown bool
	killed          bool // The node ends by SIGKILL instead of a clean stop.
}

func (c damageCell) name() string {
	role, peers := "follower", "all-up"
	if c.leader {
		role = "leader"
	}
	if c.oneDown {
		peers = "one-down"
	}
	return strings.Join([]string{c.kind.name, c.way.name, role, peers}, "/")
}

// damageCells returns the whole matrix. Clean stops and kills alternate so that each role, and each state
// of the peers, gets both for every kind and way. The next seed swaps them.
func damageCells(seed int) (cells []damageCell) {
	for row, kind := range fileKinds {
		for column, way := range damageWays {
			if !way.applies(kind) {
				continue
			}
			for leader := range 2 {
				for down := range 2 {
					killed := (seed+row+column+leader+down)%2 == 0 && !kind.cleanStop
					cells = append(cells, damageCell{kind: kind, way: way, leader: leader == 1, oneDown: down == 1, killed: killed})
				}
			}
		}
	}
	return cells
}

// TestDamageMatrix damages each kind of file in a data directory in each way, on a leader and on a
// follower, with all other nodes up and with one down. The node must serve the right data, repair itself,
// or stop with a message that names the file and the remedy. No acknowledged message may be lost.
//
// The subtests are named KIND/WAY/ROLE/PEERS. Use -run TestDamageMatrix/ to run all of them.
func TestDamageMatrix(t *testing.T) {
	t.Parallel()
	seed := harness.SizeFromEnv(t, "DAMAGE_SEED", 1)
	cells := damageCells(seed)
	if !regexp.MustCompile(`DamageMatrix\$?/`).MatchString(flag.Lookup("test.run").Value.String()) {
		cells = slices.DeleteFunc(cells, func(c damageCell) bool { return !slices.Contains(defaultCells, c.name()) })
		if len(cells) != len(defaultCells) {
			t.Fatalf("only %d of the %d default cells are in the matrix", len(cells), len(defaultCells))
		}
	}
	queue := make(chan damageCell, len(cells))
	for _, cell := range cells {
		queue <- cell
	}
	close(queue)

	var counts outcomeCounts
	var workers sync.WaitGroup
	for range harness.SizeFromEnv(t, "DAMAGE_CLUSTERS", 2) {
		fixture := newDamageFixture(t)
		workers.Go(func() {
			for cell := range queue {
				var outcome damageOutcome
				passed := t.Run(cell.name(), func(t *testing.T) { outcome = cell.run(t, fixture, seed) })
				if !passed {
					outcome = outcomeFailed
				}
				counts.add(cell.kind.name, outcome)
			}
		})
	}
	workers.Wait()
	t.Logf("outcomes with DAMAGE_SEED=%d:\n%s", seed, counts.table())
}

func (c damageCell) run(t *testing.T, f *damageFixture, seed int) damageOutcome {
	d := &damagedNode{t: t, messages: f.start(t)}
	if c.oneDown {
		d.down = others(f.Cluster, f.awaitLeader())[0]
		d.down.Kill()
	}
	publishMixed(d.messages, f.Running()[0])
	leader := f.awaitLeader()
	d.Node, d.intact = others(f.Cluster, leader, d.down)[0], leader
	if c.leader {
		d.Node, d.intact = d.intact, d.Node
	}
	if c.killed {
		fillMemtable(d.Node)
		d.Kill()
	} else {
		d.Stop()
	}
	setup.Must(t, d.CheckLog())
	clearLog(d.Node) // From here on, the log shows only how the node reacts to the damage.

	wantKnownFiles(t, d.Dir)
	name := fnv.New64a()
	name.Write([]byte(c.name()))
	target := chooseTarget(t, c.kind, d.Dir, f.earlierCopies(d.Node), rand.New(rand.NewPCG(uint64(seed), name.Sum64())))
	d.file = target.file
	damage := c.way.damage
	if c.kind.periodic && c.way.name != "missing" && fileStat(t, target.path()).Size == 0 {
		damage = emptyTarget // There is no byte to damage yet.
	}
	t.Logf("node %s (killed: %t): %s was %s", d.ID, c.killed, d.file, damage(t, target))

	// Without its configuration file the node would listen on the default addresses, so these are flags.
	addresses := d.Settings([]string{"--mesh.listen", d.Mesh, "--mesh.advertise", d.Advertise, "--health.listen", d.Health})
	setup.Must(t, d.StartWith(append([]string{"run", "--data-dir", d.Dir}, addresses...)...))
	outcome := d.observe()
	t.Logf("outcome: %s", outcome)
	return outcome
}

// outcomeCounts counts the cells that ran, by kind of file and outcome.
type outcomeCounts struct {
	mu     sync.Mutex
	byKind map[string]map[damageOutcome]int
}

// add ignores a cell without an outcome, which -run has not selected.
func (c *outcomeCounts) add(kind string, outcome damageOutcome) {
	if outcome == "" {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKind == nil {
		c.byKind = map[string]map[damageOutcome]int{}
	}
	for _, row := range []string{kind, "total"} {
		if c.byKind[row] == nil {
			c.byKind[row] = map[damageOutcome]int{}
		}
		c.byKind[row][outcome]++
	}
}

func (c *outcomeCounts) table() string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "file\t%s\t%s\t%s\t%s\n", outcomeServed, outcomeRepaired, outcomeStopped, outcomeFailed)
	printRow := func(name string) {
		if row := c.byKind[name]; row != nil {
			fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\n", name,
				row[outcomeServed], row[outcomeRepaired], row[outcomeStopped], row[outcomeFailed])
		}
	}
	for _, kind := range fileKinds {
		printRow(kind.name)
	}
	printRow("total")
	w.Flush()
	return text.String()
}
