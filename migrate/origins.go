package migrate

import (
	"fmt"

	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// planOrigins chooses allowed_origins for the WebSocket listeners that Mosquitto opens to any web page, and
// reports the choice. They stay open only if a page has to know a password.
func (p *Plan) planOrigins() {
	for i := range p.cfg.Listeners {
		l := &p.cfg.Listeners[i]
		text := fmt.Sprintf("web pages of any origin on port %d", l.Port)
		switch {
		case !l.WebSocket || l.OriginsSet:
		case l.Security.AllowAnonymous || l.RequireCert || l.IdentityAsUser || l.SubjectAsUser:
			p.addNote(mosquitto.NotSupported, text, "pages from another host or port are refused, because any site "+
				"could use the anonymous access or the client certificate of a visitor's browser: add the origins of "+
				`your pages to the listener, as in allowed_origins: [https://app.example.org], or "*" to accept that risk`)
		default:
			l.Origins = []string{"*"}
			p.addNote(mosquitto.Taken, text, `allowed_origins is "*", because every client needs a password; `+
				"to narrow it, list the origins of your pages instead, such as https://app.example.org")
		}
	}
}
