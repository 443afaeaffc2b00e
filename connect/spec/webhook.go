package spec

import (
	"errors"
	"fmt"
	"net/url"
	"time"
)

// Webhook is an address that gets a POST for each message.
type Webhook struct {
	URL     string `yaml:"url" json:"url"`
	Login   `yaml:",inline"`
	Timeout time.Duration `yaml:"timeout,omitempty" json:"timeout,omitempty"`
}

func (w *Webhook) check() error {
	u, err := url.Parse(w.URL)
	switch {
	case err != nil || !matches(`https?`, u.Scheme) || u.Hostname() == "":
		return errors.New("webhook.url is not understood: write https://HOST/PATH")
	case u.User != nil:
		return errors.New("webhook.url has credentials: use user and password_file")
	case w.User != "" && w.TokenFile != "":
		return errors.New("a webhook has a user or a token_file, not both")
	case w.Timeout < 0 || w.Timeout > time.Minute:
		return fmt.Errorf("webhook.timeout is %v: write up to 1m", w.Timeout)
	}
	return w.Login.check(u.Scheme == "https", w.User)
}
