// Package mosquitto parses the files of an Eclipse Mosquitto broker: mosquitto.conf of 1.x and 2.x, password
// and ACL files, the dynamic-security plugin's JSON and the persistence database. It changes no file and
// opens none itself. It reports on each line whether it can be imported, and leaves the import to its
// callers.
//
// The formats follow the manual pages of Mosquitto 2.0.11. What they leave open (the database format and the
// precedence of rules) was determined by running that version, and the additions of 2.1 from its source.
package mosquitto
