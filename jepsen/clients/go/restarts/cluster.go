package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Three members on this machine.
type cluster struct {
	binary, dir    string
	clients, peers []string
	processes      []*exec.Cmd
}

func start(binary string) (*cluster, error) {
	dir, err := os.MkdirTemp("", "holdfast-restarts")
	if err != nil {
		return nil, err
	}
	made := &cluster{binary: binary, dir: dir, processes: make([]*exec.Cmd, 3)}
	if err := made.choosePorts(); err != nil {
		return made, err
	}
	for member := range made.processes {
		if err := made.run(member); err != nil {
			made.kill()
			return made, err
		}
	}
	for member := range made.processes {
		if err := made.await(member); err != nil {
			made.kill()
			return made, err
		}
	}
	return made, nil
}

// Chooses six free ports. They stay open until all are chosen, so that no two are the same.
func (c *cluster) choosePorts() error {
	for range c.processes {
		for _, urls := range []*[]string{&c.clients, &c.peers} {
			port, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return err
			}
			defer port.Close()
			*urls = append(*urls, "http://"+port.Addr().String())
		}
	}
	return nil
}

func (c *cluster) run(member int) error {
	var initial []string
	for at, url := range c.peers {
		initial = append(initial, fmt.Sprintf("m%d=%s", at+1, url))
	}
	name := fmt.Sprintf("m%d", member+1)
	log, err := os.OpenFile(filepath.Join(c.dir, name+".log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	process := exec.Command(c.binary, "--name", name, "--data-dir", filepath.Join(c.dir, name),
		"--listen-client-urls", c.clients[member], "--advertise-client-urls", c.clients[member],
		"--listen-peer-urls", c.peers[member], "--initial-advertise-peer-urls", c.peers[member],
		"--initial-cluster", strings.Join(initial, ","))
	process.Stdout, process.Stderr = log, log
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	c.processes[member] = process
	return process.Start()
}

// Ends a member with a signal, starts it again, and waits until it answers.
func (c *cluster) restart(member int, signal syscall.Signal) error {
	if err := c.processes[member].Process.Signal(signal); err != nil {
		return err
	}
	process := c.processes[member]
	late := time.AfterFunc(time.Minute, func() { process.Process.Kill() })
	process.Wait()
	if !late.Stop() {
		return fmt.Errorf("m%d did not end within a minute", member+1)
	}
	if err := c.run(member); err != nil {
		return err
	}
	return c.await(member)
}

func (c *cluster) await(member int) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: c.clients[member : member+1]})
	if err != nil {
		return err
	}
	defer client.Close()
	for range 300 {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		_, err = client.Get(ctx, "ready")
		cancel()
		if err == nil {
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	return fmt.Errorf("m%d does not answer: %w; its log is in %s", member+1, err, c.dir)
}

func (c *cluster) leader(client *clientv3.Client) (int, error) {
	for at, endpoint := range c.clients {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		status, err := client.Status(ctx, endpoint)
		cancel()
		if err != nil {
			return 0, err
		}
		if status.Leader == status.Header.MemberId {
			return at, nil
		}
	}
	return 0, fmt.Errorf("no member leads")
}

func (c *cluster) kill() {
	for _, process := range c.processes {
		if process != nil && process.Process != nil {
			process.Process.Kill()
			process.Wait()
		}
	}
}
