//go:build linux

package servers

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/machine"
)

// imageVariable passes the path of the hosts' Debian to the test process inside the network namespace.
const imageVariable = "SERVERS_IMAGE"

// imageOptions are those of mmdebstrap. The copy of keepalived's package stands for a site's installation media.
var imageOptions = []string{
	"--variant=apt", "--include=systemd,dbus,openssh-server,sudo,haproxy,keepalived,iproute2,nftables,procps,rpm,cpio,openssl",
	"--include=ufw,mosquitto,mosquitto-clients",
	`--customize-hook=chroot "$1" systemctl disable mosquitto`,
	`--customize-hook=mkdir "$1/media/packages" && cd "$1/media/packages" && apt-get download -qq keepalived`,
	`--customize-hook=cd "$1/etc" && : >resolv.conf && : >apt/sources.list && : >machine-id && rm -f hostname && echo 127.0.0.1 localhost >hosts`,
}

func TestMain(m *testing.M) {
	if os.Getenv(imageVariable) != "" {
		os.Exit(m.Run())
	}
	fmt.Fprintln(os.Stderr, enterNamespace())
	os.Exit(1)
}

// enterNamespace installs Debian once, while there is a network, and replaces this process by one in a new network namespace.
func enterNamespace() error {
	if os.Geteuid() != 0 || os.Getenv("DEB") == "" {
		return errors.New("run these tests as root with make check-servers")
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	image := filepath.Join(cache, "mqcluster", fmt.Sprintf("debian-%.6x", sha256.Sum256(fmt.Append(nil, imageOptions))))
	if _, err := os.Stat(image); err != nil {
		partial := image + ".partial"
		if err := errors.Join(os.RemoveAll(partial), os.MkdirAll(partial, 0o755), machine.InstallDebian(partial, imageOptions...)); err != nil {
			return err
		}
		if err := os.Rename(partial, image); err != nil {
			return err
		}
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	args := append([]string{unshare, "--net", "--mount", "sh", "-c", `ip link set lo up && exec "$@"`, "sh"}, os.Args...)
	return syscall.Exec(unshare, args, append(os.Environ(), imageVariable+"="+image))
}
