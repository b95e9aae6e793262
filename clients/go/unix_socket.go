package grey

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
)

// Longer paths do not fit into a socket's address, which ends with a zero.
const maxSocketPathBytes = 107

// dialSocket connects to a unix socket. On Linux its path may have any length.
func dialSocket(ctx context.Context, dialer *net.Dialer, path string) (net.Conn, error) {
	if len(path) > maxSocketPathBytes && runtime.GOOS == "linux" {
		if directory, err := os.Open(filepath.Dir(path)); err == nil {
			defer directory.Close()
			path = fmt.Sprintf("/proc/self/fd/%d/%s", directory.Fd(), filepath.Base(path))
		}
	}
	return dialer.DialContext(ctx, "unix", path)
}
