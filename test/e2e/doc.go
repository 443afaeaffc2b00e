// Package e2e tests clusters of whole nodes through what a user has: commands, ports and files.
//
// One harness serves two layers. Integration tests, whose bodies are inside inprocess.Test, run
// nodes as goroutines, on virtual time and a network in memory. End-to-end tests run the real
// binary, for signals, disks, limits, earlier releases and other programs.
//
// The tests need Linux and no network. Some end-to-end tests, such as those with full disks, also
// need root. README.md explains how to run the tests and how to write one.
package e2e
