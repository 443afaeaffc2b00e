// Package access tests who may log in and what they may do: users, ACLs, certificates, authentication backends and
// tenants.
package access
