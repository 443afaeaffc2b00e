package login

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
)

func TestExpulsionReasons(t *testing.T) {
	for why, want := range map[error]fsm.DisconnectReason{
		fmt.Errorf("the address is %w", auth.ErrBanned): fsm.ReasonBanned,

		errTokenExpired: fsm.ReasonAccessExpired, errCertExpired: fsm.ReasonAccessExpired, auth.ErrExpired: fsm.ReasonAccessExpired,
		errCertRevoked: fsm.ReasonAccessRevoked, errOldPassword: fsm.ReasonAccessRevoked, auth.ErrDisabled: fsm.ReasonAccessRevoked,
	} {
		if got := kickReason(why); got.Reason != want || got.Detail != why.Error() {
			t.Errorf("%v: got %+v, want %s", why, got, want)
		}
	}
}
