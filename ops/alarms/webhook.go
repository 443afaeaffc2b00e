package alarms

import (
	"bytes"
	"cmp"
	"context"
	"strings"

	"github.com/mqcluster/mqcluster/alarm/webhook"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// Sealer encrypts secrets for the Raft log. Unseal needs no quorum, but the CA key, which only voters have.
type Sealer interface {
	Seal(ctx context.Context, name string, plain []byte) ([]byte, error)
	Unseal(name string, sealed []byte) ([]byte, error)
}

// webhookSecrets is the result of decrypting the cluster's alarm webhook. The plain text is the URL, a line break and
// the signing secret.
type webhookSecrets struct {
	sealed      []byte
	url, secret string
	failed      bool
}

const maxWebhookSecretBytes = 8 << 10

// SetAlarmWebhook sets or updates the webhook that all nodes call.
func (s *Service) SetAlarmWebhook(ctx context.Context, r api.AlarmWebhookRequest) (api.Change, error) {
	edit := new(logpb.AlarmOptionsEdit)
	err := s.Changes.CatchUp(ctx)
	if err == nil {
		edit.PutWebhook, err = updateWebhook(s.Store.AlarmOptions().GetWebhook(), r)
	}
	if err == nil && r.URL != "" {
		edit.PutWebhook.Sealed, err = s.Sealer.Seal(ctx, fsm.AlarmWebhookSealName, []byte(r.URL+"\n"+r.Secret))
	}
	if err != nil {
		return api.Change{}, err
	}
	asked := api.AskedFrom(ctx)
	asked.Subject, asked.Detail = edit.PutWebhook.Host, edit.PutWebhook.Format
	change, err := s.Changes.Commit(ctx, fsm.AlarmOptionsItem(edit))
	if s.decryptWebhook(); s.Config().Alarms.Webhook.URLFile != "" {
		change.Warn(fault.WebhookReplacesFile.New())
	}
	if format := edit.PutWebhook.Format; r.URL != "" && r.Secret == "" && (format == webhook.DingTalk || format == webhook.Feishu) {
		change.Warn(fault.WebhookUnsigned.New())
	}
	return change, err
}

// updateWebhook validates r, and returns old with its changes, except for the encrypted secrets. old may be nil.
func updateWebhook(old *logpb.AlarmWebhook, r api.AlarmWebhookRequest) (*logpb.AlarmWebhook, error) {
	next := &logpb.AlarmWebhook{
		Format: cmp.Or(r.Format, old.GetFormat(), webhook.JSON), Language: cmp.Or(r.Language, old.GetLanguage(), "en"),
		MinLevel: cmp.Or(r.MinLevel, old.GetMinLevel(), api.AlarmNotice), Host: old.GetHost(), Sealed: old.GetSealed(),
	}
	target, valid := webhook.ParseURL(r.URL)
	switch {
	case r.URL == "" && old == nil:
		return nil, fault.Errorf(fault.Invalid, "the URL of the webhook is missing")
	case r.URL == "" && r.Secret != "":
		return nil, fault.Errorf(fault.Invalid, "the secret is stored together with the URL: give both")
	case r.URL == "":
	case !valid || len(r.URL)+len(r.Secret) > maxWebhookSecretBytes:
		return nil, fault.Errorf(fault.Invalid, "the URL is not valid: use one line that begins with https:// or http://")
	case r.Secret != "" && next.Format != webhook.DingTalk && next.Format != webhook.Feishu:
		return nil, fault.Errorf(fault.Invalid, "only the formats dingtalk and feishu have a signing secret: choose one of them, or omit the secret")
	default:
		next.Host = target.Host
	}
	return next, cmp.Or(
		listing.CheckChoice("format", r.Format, webhook.JSON, webhook.Slack, webhook.Teams, webhook.DingTalk, webhook.WeCom, webhook.Feishu),
		listing.CheckChoice("language", r.Language, "en", "zh"),
		listing.CheckChoice("min_level", r.MinLevel, api.AlarmCritical, api.AlarmWarning, api.AlarmNotice))
}

// RemoveAlarmWebhook removes the cluster's webhook. Nodes that have one of their own call that again.
func (s *Service) RemoveAlarmWebhook(ctx context.Context) (api.Change, error) {
	if err := s.Changes.CatchUp(ctx); err != nil {
		return api.Change{}, err
	}
	if s.Store.AlarmOptions().GetWebhook() == nil {
		return api.Change{}, fault.Errorf(fault.NotFound, "the cluster has no alarm webhook")
	}
	return s.Changes.Commit(ctx, fsm.AlarmOptionsItem(&logpb.AlarmOptionsEdit{RemoveWebhook: true}))
}

// decryptWebhook keeps the secrets of the cluster's webhook in memory, so that a node whose disk has failed can
// still call it. It may block on the disk.
func (s *Service) decryptWebhook() {
	sealed, known := s.Store.AlarmOptions().GetWebhook().GetSealed(), s.secrets.Load()
	if sealed == nil || known != nil && !known.failed && bytes.Equal(known.sealed, sealed) {
		return
	}
	plain, err := s.Sealer.Unseal(fsm.AlarmWebhookSealName, sealed)
	url, secret, _ := strings.Cut(string(plain), "\n")
	s.secrets.Store(&webhookSecrets{sealed: sealed, url: url, secret: secret, failed: err != nil})
}

// webhookConfig returns the cluster's webhook if there is one, and otherwise this node's. It does not block.
func (s *Service) webhookConfig() webhook.Config {
	own := s.Config().Alarms.Webhook
	c := webhook.Config{CAFile: own.CAFile, Proxy: own.Proxy, ProxyPasswordFile: own.ProxyPasswordFile}
	shared, known := s.Store.AlarmOptions().GetWebhook(), s.secrets.Load()
	if shared == nil {
		c.URLFile, c.SecretFile, c.Format, c.Language, c.MinLevel = own.URLFile, own.SecretFile, own.Format, own.Language, own.MinLevel
		return c
	}
	c.Format, c.Language, c.MinLevel = shared.Format, shared.Language, shared.MinLevel
	switch {
	case known == nil || !bytes.Equal(known.sealed, shared.Sealed):
	case !known.failed:
		c.URL, c.Secret = known.url, known.secret
	case s.Cluster.IsLeader(): // Another node may lack the CA key because it is no voter.
		c.Unusable = "its URL cannot be decrypted, which happens after a restore without the CA key: set the webhook again"
	}
	return c
}
