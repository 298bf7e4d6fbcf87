// Soak runs waves of all kinds of overload at once against a gateway with a memory limit. It exits with 1 unless the
// gateway stays within the limit, answers a healthy host and its probes, and returns the memory after each wave.
// Crowds of honest clients come first, and must lose nothing.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"regexp"
	"slices"
	"sync"
	"time"
)

const (
	mib  = 1 << 20
	wave = 40 * time.Second
	rest = 20 * time.Second
	// What the gateway may keep after a wave, beyond its memory at the start.
	maxKept = 48 * mib
)

func main() {
	program := flag.String("program", "", "path of the gateway")
	minutes := flag.Int("minutes", 3, "number of waves, each of one minute")
	limit := flag.Int("limit", 256, "memory-limit in MiB")
	workers := flag.Int("workers", 2, "number of workers")
	only := flag.String("only", "", "regular expression for the crowds and the kinds of load; default: all")
	cgroup := flag.String("cgroup", "", "folder of a cgroup whose limit replaces the setting")
	flag.Parse()
	selected, err := regexp.Compile(*only)
	if err != nil {
		log.Fatal(err)
	}
	g, err := startGateway(*program, *limit, *workers, *cgroup)
	if err != nil {
		log.Fatal(err)
	}
	failures := run(g, *minutes, selected, *limit*mib)
	g.stop(len(failures) > 0)
	for _, failure := range failures {
		fmt.Println("FAILED:", failure)
	}
	os.Exit(min(len(failures), 1))
}

func run(g *gateway, waves int, selected *regexp.Regexp, limit int) (failures []string) {
	check := func(holds bool, format string, values ...any) {
		if !holds {
			failures = append(failures, fmt.Sprintf(format, values...))
		}
	}
	watching, stop := context.WithCancel(context.Background())
	observers := observe(watching, g)
	time.Sleep(2 * time.Second)
	start, highest, kept := g.memory(), usage{}, 0
	var rows string
	for _, crowd := range crowds {
		if selected.MatchString(crowd.name) {
			peak, turnedAway, lost := crowd.gather(g)
			rows += fmt.Sprintf("| %d %s | %d turned away, %d thrown out; %s |\n", crowd.clients, crowd.name, turnedAway, len(lost), peak)
			check(len(lost) == 0, "%s: %v", crowd.name, lost[:min(len(lost), 3)])
			check(turnedAway == 0 || !crowd.fits, "%s: some got 503", crowd.name)
			highest = higher(highest, peak)
			time.Sleep(rest / 4)
		}
	}
	for number := 1; number <= waves; number++ {
		peak := runWave(g, selected)
		time.Sleep(rest)
		after := g.memory()
		log.Printf("wave %d: peak %s; afterwards %s", number, peak, after)
		highest, kept = higher(highest, peak), max(kept, after.total())
	}
	stop()
	fmt.Printf("| figure | value |\n|---|---|\n| memory at the start | %s |\n| peak | %s |\n", start, highest)
	fmt.Printf("| most after a wave | %d MiB |\n%s", kept/mib, rows)
	check(highest.total() <= limit, "the peak is above the limit")
	check(kept <= start.total()+maxKept, "the memory did not return")
	for _, observer := range observers {
		<-observer.done
		fmt.Printf("| %s | %s |\n", observer.name, observer)
		check(observer.failed == 0, "%s: %v", observer.name, observer.lastError)
	}
	shed := g.shedding()
	for _, action := range slices.Sorted(maps.Keys(shed)) {
		fmt.Printf("| `%s` | %d |\n", action, shed[action])
	}
	status, err := g.status()
	check(err == nil && status.LastCrash == nil, "a generation crashed: %v %v", status.LastCrash, err)
	return failures
}

// runWave returns the highest memory.
func runWave(g *gateway, selected *regexp.Regexp) (peak usage) {
	running, stop := context.WithTimeout(context.Background(), wave)
	defer stop()
	var clients sync.WaitGroup
	for _, load := range loads {
		if selected.MatchString(load.name) {
			for range load.clients {
				clients.Go(func() { load.repeat(running, g) })
			}
		}
	}
	for running.Err() == nil {
		peak = higher(peak, g.memory())
		time.Sleep(20 * time.Millisecond)
	}
	clients.Wait()
	g.backends.closeAll()
	return peak
}
