// Package operations tests what operators see and change: alarms, metrics, the configuration and declarative files.
package operations
