// Package backup implements backup files of a cluster's state: their format, encryption, names and rotation.
//
// A file is encrypted with age (age-encryption.org/v1), which authenticates every 64 KiB and the end of the
// file. The plaintext is a stream of frames, each preceded by its type and length: a header, the state's
// records in key order, optionally the cluster's CA with its key, and a trailer that counts the records. A
// stream with an unknown format version is refused.
//
// Package fsm defines the records and builds a state from them, ops decides when a backup is made, and
// bootstrap creates a cluster from one.
package backup
