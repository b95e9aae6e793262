package grey

import (
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestDialSocketTakesALongPath(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has a way around the limit")
	}
	base := t.TempDir()
	short, long := filepath.Join(base, "d"), filepath.Join(base, strings.Repeat("d", 120))
	if err := os.Mkdir(short, 0o700); err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("unix", filepath.Join(short, "s"))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if err := os.Rename(short, long); err != nil {
		t.Fatal(err)
	}
	connection, err := dialSocket(within(t), &net.Dialer{}, filepath.Join(long, "s"))
	if err != nil {
		t.Fatal(err)
	}
	connection.Close()
}
