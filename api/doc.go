// Package api defines the admin API: its requests and responses, the table of Operations, the
// endpoints and the OpenAPI document that follow from that table, and the Client. It imports no
// server. Package admin serves the operations, and ops implements them.
//
// The comments on the operations, the wire types and their fields are the descriptions in the OpenAPI
// document, so they use JSON names. Run make gen after changing one. In the comment of a field:
//
//   - "required" at the start marks a field without which the server refuses a request;
//   - "one of: a, b (a remark) or c" enumerates its values;
//   - units are added for names that end in _ns, _ms, _s and _bytes, and base64 for a []byte.
//
// A field without a comment gets the description of its name from test/support/openapi/shared.go.
package api
