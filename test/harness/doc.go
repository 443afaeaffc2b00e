// Package harness starts clusters of whole nodes for tests, and uses them through what a user has: commands, ports
// and files.
//
// It serves two layers. Inside inprocess.Test, as in test/integration, nodes are goroutines on virtual time and a
// network in memory. Otherwise, as in test/e2e, they are processes of the real binary.
//
// It needs Linux and no network. test/integration/README.md explains how to write a test with it.
package harness
