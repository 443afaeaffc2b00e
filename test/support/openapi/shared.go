package main

// sharedDescriptions are for fields without a comment, by their JSON or parameter name. A field whose
// name means something else needs its own comment.
var sharedDescriptions = map[string]string{
	"address":             "the client's IP address and port",
	"applied_index":       "the index of the last Raft log entry that the node has applied",
	"client":              "the MQTT client ID",
	"clients":             "the number of clients that are connected to the node",
	"content_type":        "the MQTT 5 content type",
	"correlation_data":    "the MQTT 5 correlation data",
	"created_at":          "when it was created",
	"cursor":              "the next value from the previous page",
	"draining":            "the node is being drained, or is drained",
	"error":               "why the node did not report; its other fields are then empty",
	"filter":              "the topic filter",
	"items":               "the items of this page",
	"limit":               "the page size, at most 1000; default 100",
	"next":                "the cursor of the next page; absent on the last page",
	"no_local":            "the MQTT 5 option No Local: the client does not receive its own messages",
	"node":                "the ID of the node",
	"not_after":           "when the certificate expires",
	"not_before":          "when the certificate becomes valid",
	"password":            "the password, which may be binary; see also password_text",
	"password_text":       "the password as plain text, in place of password",
	"payload":             "the payload of the message",
	"position":            "the position of the message in the Raft log, such as 4711.3",
	"properties":          "the MQTT 5 properties of the message",
	"protocol":            "the MQTT version: 3 for 3.1, 4 for 3.1.1, or 5",
	"publisher":           "the client ID of the publisher, or $api/ and the caller for a message from this API",
	"qos":                 "the MQTT QoS level: 0, 1 or 2",
	"response_topic":      "the MQTT 5 response topic",
	"retain":              "the message has the retain flag",
	"retain_as_published": "the MQTT 5 option Retain As Published: deliveries keep the retain flag",
	"roles":               "the user's roles, to which ACL rules can refer",
	"size":                "the size of the whole payload in bytes",
	"subject":             "whom the ACL rules apply to: user:NAME, role:NAME, anonymous, or * for all clients",
	"subscriptions":       "the number of subscriptions",
	"topic":               "the topic of the message",
	"unasked":             "the nodes whose clients could not be checked",
	"user":                "the user name of the client; empty if it is anonymous",
	"user_properties":     "the MQTT 5 user properties, in order",
}

// pathDescriptions are for the path parameters of operations whose request is a string. The entry "-"
// is for the query parameter that can replace any path parameter.
var pathDescriptions = map[string]string{
	"tenant":   "the name of the tenant",
	"-":        `the value if the path has "-" in its place; needed for ".", ".." and "/"`,
	"client":   "the MQTT client ID",
	"id":       "the ID of the object",
	"name":     "the name of the object",
	"node":     "the ID of the node",
	"position": "the position of the message in the Raft log, such as 4711.3",
	"topic":    "the topic",
	"user":     "the user name",
}

// unitSuffixes gives the sentence that is added for a name with a suffix.
var unitSuffixes = map[string]string{
	"_ns": "In nanoseconds.", "_ms": "In milliseconds.", "_s": "In seconds.", "_bytes": "In bytes.",
}
