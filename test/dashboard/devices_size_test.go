//go:build linux

package dashboard

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// countRequests keeps the number of unfinished requests, apart from streams, in window.unfinished.
const countRequests = `(original => {
	window.unfinished = 0;
	window.fetch = async (address, options) => {
		if (address.includes('/watch/')) return original(address, options);
		unfinished++;
		try {
			const response = await original(address, options);
			await response.clone().arrayBuffer();
			return response;
		} finally {
			unfinished--;
		}
	};
	return true;
})(fetch)`

// TestPageSizesWithManyDevices loads every registered page. Each device has a user, a session, a
// subscription and a queued message. The default number is large enough that a list of all users,
// sessions or devices exceeds the limit.
func TestPageSizesWithManyDevices(t *testing.T) {
	const limit = 1_000_000
	count, err := strconv.Atoi(cmp.Or(os.Getenv("DASHBOARD_DEVICES"), "8000"))
	if err != nil || count < 1000 {
		t.Fatalf("DASHBOARD_DEVICES is %q: use a number of at least 1000", os.Getenv("DASHBOARD_DEVICES"))
	}
	c := startNodes(t, 1)
	id := func(i int) string { return fmt.Sprint("plant-east-hall-7-flow-meter-0a1b2c3d4e5f-", i) }
	for from := 0; from < count; from += 2000 {
		var users, sessions []any
		for i := from; i < min(from+2000, count); i++ {
			users = append(users, map[string]any{"name": id(i), "roles": []string{"meter"}})
			sessions = append(sessions, map[string]any{
				"client": id(i), "user": id(i), "expiry_s": 86400, "remaining_s": 86400, "total": 1,
				"subscriptions": []any{map[string]any{"filter": "cmd/" + id(i), "qos": 1}},
				"queue":         []any{map[string]any{"topic": "cmd/" + id(i), "qos": 1, "payload": []byte("read")}},
			})
		}
		c.api(c.token("admin")).want(200, c.nodes[0], "POST", "import", js(map[string]any{"users": users, "sessions": sessions}))
	}

	b := c.open(t)
	eval[bool](b, countRequests)
	measured := map[string]bool{}
	measure := func(path string) {
		if measured[path] {
			return
		}
		measured[path] = true
		size := b.loaded(func() {
			b.goTo(path)
			b.until("the requests of "+path, `unfinished === 0`)
		})
		if t.Logf("%9d bytes: %s", size, path); size > limit {
			t.Errorf("%s loads %d bytes with %d devices", path, size, count)
		}
	}
	total := eval[string](b, fmt.Sprintf(`(%d).toLocaleString('en')`, count))
	for _, list := range []string{"devices", "devices?state=never_connected", "devices?state=queued", "devices?role=meter&offline_for=0s&sort=-connections", "devices?role=meter&sort=-client"} {
		measure(list)
		b.see(".total", total)
	}
	b.seeFirstDevice(id(count - 1))
	for _, tab := range strings.Fields("topics timeline messages subscriptions access problems") {
		measure(devicePath(id(17), tab))
	}
	for _, v := range views {
		measure(v.path)
	}

	// The values of all its topics would exceed the limit.
	c.cli(c.nodes[0], "acl", "set", "*", "allow publish gateway/#")
	gateway := c.connect("gateway", true)
	for i := range 1000 {
		setup.Must(t, gateway.publish(fmt.Sprint("gateway/", id(i)), strings.Repeat("x", 2000), true))
	}
	c.awaitResponse("retained?filter=gateway/"+id(999), id(999))
	measure(devicePath("gateway", "topics"))
	b.see(".banner", "more topics than these 200")
}
