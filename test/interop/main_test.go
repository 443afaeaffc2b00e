//go:build linux

package interop

import (
	"os"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// patience bounds every wait. It is no bar.
const patience = 30 * time.Second

// program is the path of mqcluster; TestMain sets it once.
var program string

func TestMain(m *testing.M) { os.Exit(setup.Main(m, &program)) }
