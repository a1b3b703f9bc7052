# An Ansible play that replaces etcd by raftkv on all members. First prepare the migration: see raftkv manual swap#ansible.
# Run the play only once, because it stops the whole cluster.
# Keep it a play of its own, without `serial`, so that each task finishes on all hosts before the next one begins.
- name: Replace etcd with raftkv
  hosts: etcd
  become: true
  strategy: linear
  any_errors_fatal: true
  vars:
    etcd_arguments: $DAEMON_ARGS  # as in Debian's unit
  tasks:
    - name: Check that raftkv is installed, before any member stops
      ansible.builtin.command: /usr/lib/raftkv/etcd --version
      changed_when: false
    - name: Check etcd_arguments, because raftkv would start empty without etcd's flags
      ansible.builtin.systemd: { name: etcd, state: started }
      register: etcd
      failed_when: ("/etcd " ~ etcd_arguments) | trim ~ " ; ignore_errors" not in etcd.status.ExecStart
    - name: Stop etcd
      ansible.builtin.systemd: { name: etcd, state: stopped }
    - name: Create the directory for drop-ins
      ansible.builtin.file: { path: /etc/systemd/system/etcd.service.d, state: directory, mode: "0755" }
    - name: Install the drop-in
      ansible.builtin.copy:
        content: |
          [Service]
          ExecStart=
          ExecStart=/usr/lib/raftkv/etcd {{ etcd_arguments }}
          TimeoutStartSec=infinity
        dest: /etc/systemd/system/etcd.service.d/raftkv.conf
        mode: "0644"
    - name: Start raftkv without waiting, because each member waits for the others
      ansible.builtin.systemd: { name: etcd, state: started, daemon_reload: true, no_block: true }
    - name: Wait for the takeover
      ansible.builtin.command: systemctl is-active etcd
      register: unit
      until: unit.rc == 0
      retries: 120
      changed_when: false
