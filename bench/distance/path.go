package main

import (
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	mtu = 1500
	// More than a path holds, so that only the bottleneck drops packets.
	maxPackets = 10_000
)

// path relays IP packets between the network namespace of this process and that of the server. Its TUN devices and
// their routes are removed when the process exits.
type path struct {
	lossy atomic.Bool
}

type packet struct {
	data    []byte
	arrival time.Time
}

func openPath() (*path, error) {
	serverIP, _, err := net.SplitHostPort(*server)
	if err != nil {
		return nil, err
	}
	// With an address of its own, a client inherits no TCP metrics from an earlier one.
	clientIP := net.IPv4(10, 1, byte(*index>>8), byte(*index))
	farName := fmt.Sprint("far", *index)
	near, nearErr := openTUN("near")
	far, farErr := openTUN(farName)
	if err := errors.Join(nearErr, farErr); err != nil {
		return nil, err
	}
	atServer := fmt.Sprintf("nsenter --target %d --net", *serverPID)
	for _, line := range []string{
		fmt.Sprintf("ip link set near txqueuelen %d up", maxPackets),
		fmt.Sprintf("ip address add %s peer %s dev near", clientIP, serverIP),
		fmt.Sprintf("ip link set %s netns %d txqueuelen %d up", farName, *serverPID, maxPackets),
		fmt.Sprintf("%s ip route add %s dev %s", atServer, clientIP, farName),
	} {
		words := strings.Fields(line)
		if output, err := exec.Command(words[0], words[1:]...).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%s: %w: %s", line, err, output)
		}
	}
	p := &path{}
	go p.relay(near, far, rand.New(rand.NewPCG(*seed, 0)))
	go p.relay(far, near, rand.New(rand.NewPCG(*seed, 1)))
	return p, nil
}

func openTUN(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err == nil {
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot create a TUN device: %w", err)
	}
	return os.NewFile(uintptr(fd), name), nil
}

// relay is one direction: random loss, a bottleneck with a tail-drop queue of one round-trip time, and the delay.
func (p *path) relay(from, to *os.File, random *rand.Rand) {
	inFlight := make(chan packet, maxPackets)
	go deliver(inFlight, to)
	buffer := make([]byte, mtu)
	var busyUntil time.Time
	for {
		length, err := from.Read(buffer)
		if err != nil {
			log.Fatal(err)
		}
		now := time.Now()
		queued := max(busyUntil.Sub(now), 0)
		// IPv6 packets are router solicitations, which would shift the sequence of losses.
		isIPv4 := buffer[0]>>4 == 4
		if !isIPv4 || p.lossy.Load() && random.Float64() < *loss || queued > *roundTrip {
			continue
		}
		busyUntil = now.Add(queued + time.Duration(length*8)*time.Microsecond/time.Duration(*rate))
		inFlight <- packet{slices.Clone(buffer[:length]), busyUntil.Add(*roundTrip / 2)}
	}
}

func deliver(packets <-chan packet, to *os.File) {
	for packet := range packets {
		time.Sleep(time.Until(packet.arrival))
		if _, err := to.Write(packet.data); err != nil {
			log.Fatal(err)
		}
	}
}
