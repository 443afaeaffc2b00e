package sheet

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
)

func TestDescriptionColumns(t *testing.T) {
	long := strings.Repeat("楼", auth.MaxDescription)
	s, err := Read([]byte("name,password,描述,location\nm1,pw,water meter,\"building 3,\n basement\"\nm2,pw,,\nm3,pw,"+long+"x,\n"), Options{})
	if err != nil || len(s.Users) != 3 {
		t.Fatalf("%+v, %v", s, err)
	}
	for i, want := range []string{"water meter, building 3, basement", "", long} {
		if got := s.Users[i].Description; got != want {
			t.Errorf("row %d has the description %q, want %q", i+2, got, want)
		}
	}
}
