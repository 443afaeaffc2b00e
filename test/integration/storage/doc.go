// Package storage tests what a cluster keeps: backups, restores, verification, history, receipts and device records.
package storage
