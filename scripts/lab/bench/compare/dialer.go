//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// dialer returns the process among pids that holds the other end of a loopback connection.
func dialer(conn net.Conn, pids []string) (pid string, err error) {
	inode, err := socketInode(conn.RemoteAddr().(*net.TCPAddr), conn.LocalAddr().(*net.TCPAddr))
	if err != nil {
		return "", err
	}
	socket := fmt.Sprintf("socket:[%d]", inode)
	for _, pid := range pids {
		fds, _ := filepath.Glob("/proc/" + pid + "/fd/*")
		for _, fd := range fds {
			if link, _ := os.Readlink(fd); link == socket {
				return pid, nil
			}
		}
	}
	return "", errors.New("no known process holds " + socket)
}

// socketInode looks up an IPv4 TCP socket with sock_diag(7). Reading /proc/net/tcp instead takes milliseconds
// of CPU time, and a starting cluster dials many connections at once.
func socketInode(local, remote *net.TCPAddr) (uint32, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	const all = ^uint32(0)
	req := struct { // nlmsghdr and inet_diag_req_v2
		unix.NlMsghdr
		Family, Protocol, _, _ uint8
		States                 uint32
		LocalPort, RemotePort  [2]byte
		LocalIP, RemoteIP      [16]byte
		Interface              uint32
		Cookie                 [2]uint32
	}{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: all, Cookie: [2]uint32{all, all}}
	req.Len, req.Type, req.Flags = uint32(binary.Size(req)), unix.SOCK_DIAG_BY_FAMILY, unix.NLM_F_REQUEST
	binary.BigEndian.PutUint16(req.LocalPort[:], uint16(local.Port))
	binary.BigEndian.PutUint16(req.RemotePort[:], uint16(remote.Port))
	copy(req.LocalIP[:], local.IP.To4())
	copy(req.RemoteIP[:], remote.IP.To4())
	b, err := binary.Append(nil, binary.NativeEndian, req)
	if err != nil {
		return 0, err
	}
	if _, err := unix.Write(fd, b); err != nil {
		return 0, err
	}
	var reply struct { // nlmsghdr and inet_diag_msg
		unix.NlMsghdr
		_     [68]byte
		Inode uint32
	}
	b = make([]byte, 1024)
	if _, err := unix.Read(fd, b); err != nil {
		return 0, err
	}
	if _, err := binary.Decode(b, binary.NativeEndian, &reply); err != nil || reply.Type != unix.SOCK_DIAG_BY_FAMILY {
		return 0, errors.Join(fmt.Errorf("sock_diag finds no socket from %s to %s", local, remote), err)
	}
	return reply.Inode, nil
}
