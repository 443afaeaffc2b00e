// Package e2e tests clusters of real processes: signals, disks, limits, earlier releases and other programs.
//
// The tests need Linux and no network. Some, such as those with full disks, also need root. README.md explains how
// to run them.
package e2e
