package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// AddBan creates or extends a ban. It refuses to shorten an operator's ban or to replace its reason.
func (s *Service) AddBan(ctx context.Context, r api.BanRequest) (api.Change, error) {
	put, err := parseBan(r)
	if err != nil {
		return api.Change{}, err
	}
	object := fsm.BanObject(put.Kind, put.Value)
	change, err := s.Changes.EditLatest(ctx, object, func(now fsm.Objects) (*logpb.Item, error) {
		if old := now.Ban(object.Name); old != nil && !old.Automatic {
			put.Reason = cmp.Or(put.Reason, old.Reason)
			if loss := describeBanConflict(old, put, s.Changes.ClusterTime()); loss != "" {
				return nil, fault.BanExists.New(put.Kind, put.Value, loss)
			}
		}
		return &logpb.Item{Kind: &logpb.Item_BanPut{BanPut: put}}, nil
	})
	change.Warn(s.banWarnings(put)...)
	return change, err
}

// PutBan creates or replaces a ban.
func (s *Service) PutBan(ctx context.Context, r api.BanRequest) (api.Change, error) {
	put, err := parseBan(r)
	if err != nil {
		return api.Change{}, err
	}
	change, err := s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_BanPut{BanPut: put}})
	change.Warn(s.banWarnings(put)...)
	return change, err
}

// banWarnings returns a warning if the ban names a user or client ID that the cluster does not know.
func (s *Service) banWarnings(put *logpb.BanPut) []error {
	switch {
	case put.Kind == auth.BanUser:
		return s.subjectWarnings(auth.UserSubject(put.Value))
	case put.Kind == auth.BanClient && !s.isKnownClient(put.Value):
		return []error{fault.ClientUnknown.New(put.Value)}
	}
	return nil
}

func (s *Service) isKnownClient(client string) bool {
	_, found, err := s.Store.Device(client)
	return found || err != nil || s.Store.Session(client) != nil
}

// remainingRefusal says why the subject of a ban cannot connect even without that ban, or returns nil.
func (s *Service) remainingRefusal(ban auth.Ban) error {
	if u, known := s.Store.Policy().User(ban.Value); ban.Kind == auth.BanUser && known && (u.Disabled || u.Expired(time.Now())) {
		return fault.UserStillDisabled.New()
	}
	network, err := netip.ParsePrefix(ban.Value)
	if ban.Kind != auth.BanAddress || err != nil {
		return nil //nolint:nilerr // the value is no network
	}
	for _, other := range s.Store.ListBans() {
		wider, err := netip.ParsePrefix(other.Value)
		if other.Kind == auth.BanAddress && err == nil && wider.Bits() < network.Bits() && wider.Contains(network.Addr()) {
			return fault.NetworkStillBanned.New(network, wider)
		}
	}
	return nil
}

func parseBan(r api.BanRequest) (*logpb.BanPut, error) {
	ban, err := auth.ParseBan(r.Kind, r.Value)
	if err == nil && (r.Lifetime < 0 || r.Lifetime > 100*366*24*time.Hour) {
		err = errors.New("the duration of a ban must be at most 100 years, or 0 to keep it until it is removed")
	}
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	return &logpb.BanPut{Kind: ban.Kind, Value: ban.Value, Lifetime: r.Lifetime.Milliseconds(), Reason: r.Reason}, nil
}

// describeBanConflict says how put would shorten old or replace its reason, or "". now is cluster time.
func describeBanConflict(old *logpb.Ban, put *logpb.BanPut, now int64) string {
	switch {
	case put.Lifetime > 0 && (old.ExpiresAt == 0 || max(now, old.Since)+put.Lifetime < old.ExpiresAt):
		return "for longer"
	case old.Reason != "" && old.Reason != put.Reason:
		return fmt.Sprintf("with the reason %q", old.Reason)
	}
	return ""
}

// ListBans returns the bans of users, client IDs and addresses, including automatic ones.
func (s *Service) ListBans(context.Context) ([]api.Ban, error) {
	var out []api.Ban
	for _, r := range s.Store.ListBans() {
		out = append(out, api.Ban{
			Kind: r.Kind, Value: r.Value, Since: s.Store.Wall(r.Since), ExpiresAt: s.Store.Wall(r.ExpiresAt), Automatic: r.Automatic, Reason: r.Reason,
		})
	}
	return out, nil
}

// RemoveBan lifts a ban, and warns if the user or address is still refused for another reason.
func (s *Service) RemoveBan(ctx context.Context, r api.BanRequest) (api.Change, error) {
	ban, err := auth.ParseBan(r.Kind, r.Value)
	if err != nil {
		return api.Change{}, fault.As(fault.Invalid, err)
	}
	refused := s.remainingRefusal(ban)
	for _, have := range s.Store.ListBans() {
		if have.Kind == ban.Kind && have.Value == ban.Value {
			change, err := s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_BanRemove{BanRemove: &logpb.BanRemove{Kind: ban.Kind, Value: ban.Value}}})
			if refused != nil {
				change.Warn(refused)
			}
			return change, err
		}
	}
	if refused != nil && ban.Kind == auth.BanAddress {
		return api.Change{}, fault.Errorf(fault.Conflict, "%s", refused)
	}
	return api.Change{}, fault.BanNotFound.New(ban.Kind, ban.Value)
}
