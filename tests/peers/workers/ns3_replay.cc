// Simulates TCP connections on given paths of a Clos fabric in ns-3, with DCTCP and without loss.
//
// It reads lines `link NODE NODE BITS_PER_SECOND`, and then lines `send BYTES NODE NODE ...`.
// A line `round-robin NODE` before them makes that node serve its connections in turn.
// It prints the seconds that each connection took, in the order of the input; -1 if it did not end.

#include <ns3/bulk-send-helper.h>
#include <ns3/core-module.h>
#include <ns3/data-rate.h>
#include <ns3/fq-codel-queue-disc.h>
#include <ns3/internet-stack-helper.h>
#include <ns3/ipv4-static-routing-helper.h>
#include <ns3/packet-filter.h>
#include <ns3/packet-sink-helper.h>
#include <ns3/point-to-point-helper.h>
#include <ns3/traffic-control-helper.h>

#include <iostream>
#include <iterator>
#include <map>
#include <set>
#include <sstream>

using namespace ns3;
using Name = std::string;
using Path = std::vector<Name>;

const int PAYLOAD_BYTES = 8192;
const int HEADER_BYTES = 54;
const int LINK_HEADER_BYTES = 2;
const int MAX_ACK_BYTES = 100;
const int FIRST_PORT = 1024;

const std::map<std::string, std::string> SETTINGS = {
    {"TcpL4Protocol::SocketType", "ns3::TcpDctcp"},
    {"TcpSocket::SegmentSize", std::to_string(PAYLOAD_BYTES)},
    {"TcpSocket::SndBufSize", "1000000000"},
    {"TcpSocket::RcvBufSize", "1000000000"},
    {"TcpSocket::InitialCwnd", "32"},
    {"TcpSocket::DelAckCount", "1"},
    // Queues mark every packet above an instantaneous length of 64, and drop none.
    {"RedQueueDisc::UseEcn", "true"},
    {"RedQueueDisc::UseHardDrop", "false"},
    {"RedQueueDisc::QW", "1"},
    {"RedQueueDisc::MaxSize", "1000000p"},
    {"RedQueueDisc::MinTh", "64"},
    {"RedQueueDisc::MaxTh", "64"},
    // With a target that no delay reaches, FQ-CoDel is deficit round robin without marks.
    {"FqCoDelQueueDisc::Target", "1s"},
    {"FqCoDelQueueDisc::Interval", "1s"},
    {"FqCoDelQueueDisc::MaxSize", "1000000p"},
    {"FqCoDelQueueDisc::Flows", "1048576"},
};

struct Connection {
  int64_t missingBytes;
  double seconds = -1;
};

std::map<Name, Ptr<Node>> nodes;
std::set<Name> roundRobinNodes;
std::map<std::pair<Name, Name>, uint32_t> interfaces;  // By node and neighbour.
std::vector<Connection> connections;

// Acknowledgements that wait behind data would slow even an uncontended ring.
class AcksFirst : public PacketFilter {
  bool CheckProtocol(Ptr<QueueDiscItem>) const override { return true; }
  int32_t DoClassify(Ptr<QueueDiscItem> item) const override {
    return item->GetSize() <= MAX_ACK_BYTES ? 0 : 1;
  }
};

Ptr<Node> node(const Name& name) {
  if (!nodes.count(name)) {
    nodes[name] = CreateObject<Node>();
    InternetStackHelper().Install(nodes[name]);
  }
  return nodes[name];
}

Ptr<Ipv4> ip(const Name& name) { return node(name)->GetObject<Ipv4>(); }

Ipv4Address addAddress(const Name& name, const Name& neighbour) {
  static uint32_t last = Ipv4Address("10.0.0.0").Get();
  last += 4;
  Ipv4Address address(last);
  ip(name)->AddAddress(interfaces.at({name, neighbour}), {address, "/32"});
  return address;
}

void addQueues(Ptr<NetDevice> device, bool isRoundRobin) {
  TrafficControlHelper queues;
  auto root = queues.SetRootQueueDisc("ns3::PrioQueueDisc");
  auto classes = queues.AddQueueDiscClasses(root, 2, "ns3::QueueDiscClass");
  auto dataQueue = isRoundRobin ? "ns3::FqCoDelQueueDisc" : "ns3::RedQueueDisc";
  queues.AddChildQueueDisc(root, classes[0], "ns3::RedQueueDisc");
  queues.AddChildQueueDisc(root, classes[1], dataQueue);

  auto installed = queues.Install(device).Get(0);
  installed->AddPacketFilter(CreateObject<AcksFirst>());
  if (isRoundRobin) {
    // A turn is one packet.
    auto data = DynamicCast<FqCoDelQueueDisc>(installed->GetQueueDiscClass(1)->GetQueueDisc());
    data->SetQuantum(PAYLOAD_BYTES + HEADER_BYTES - LINK_HEADER_BYTES);
  }
}

void addPort(const Name& name, const Name& neighbour, Ptr<NetDevice> device) {
  addQueues(device, roundRobinNodes.count(name));

  auto interface = ip(name)->AddInterface(device);
  interfaces[{name, neighbour}] = interface;
  addAddress(name, neighbour);
  ip(name)->SetUp(interface);
}

// The rate is that of the payload, as in the planner.
void addLink(const Name& first, const Name& second, double rate) {
  uint64_t lineRate = rate * (PAYLOAD_BYTES + HEADER_BYTES) / PAYLOAD_BYTES;
  PointToPointHelper link;
  link.SetDeviceAttribute("DataRate", DataRateValue(lineRate));
  link.SetDeviceAttribute("Mtu", UintegerValue(9000));
  link.SetChannelAttribute("Delay", StringValue("500ns"));
  link.SetQueue("ns3::DropTailQueue", "MaxSize", StringValue("2p"));

  auto devices = link.Install(node(first), node(second));
  addPort(first, second, devices.Get(0));
  addPort(second, first, devices.Get(1));
}

// Routes an address along a path. A node keeps the first route that it gets for an address.
void addRoutes(const Path& path, Ipv4Address address) {
  static std::set<std::pair<Name, Ipv4Address>> routed;
  for (size_t hop = 0; hop + 1 < path.size(); hop++) {
    bool isNew = routed.insert({path[hop], address}).second;
    if (isNew) {
      auto table = Ipv4StaticRoutingHelper().GetStaticRouting(ip(path[hop]));
      table->AddHostRouteTo(address, interfaces.at({path[hop], path[hop + 1]}));
    }
  }
}

// Returns an address of the last node that selects this path. Paths that agree after the first
// switch share their address, which keeps the routing tables short.
Ipv4Address targetAddress(const Path& path) {
  static std::map<Path, Ipv4Address> addresses;
  Path tail(path.begin() + 2, path.end());
  if (!addresses.count(tail)) {
    addresses[tail] = addAddress(path.back(), path[path.size() - 2]);
  }
  return addresses[tail];
}

void received(size_t index, Ptr<const Packet> packet, const Address&) {
  Connection& connection = connections[index];
  connection.missingBytes -= packet->GetSize();
  if (connection.missingBytes == 0) {
    connection.seconds = Simulator::Now().GetSeconds();
  }
}

void addConnection(int64_t bytes, const Path& path) {
  InetSocketAddress target(targetAddress(path), FIRST_PORT + connections.size());
  addRoutes(path, target.GetIpv4());
  // ns-3 sends from a host's first address, so acknowledgements need routes to that one.
  addRoutes({path.rbegin(), path.rend()}, ip(path.front())->GetAddress(1, 0).GetLocal());

  BulkSendHelper sender("ns3::TcpSocketFactory", target);
  sender.SetAttribute("MaxBytes", UintegerValue(bytes));
  sender.SetAttribute("SendSize", UintegerValue(bytes));
  sender.Install(node(path.front()));

  auto sink = PacketSinkHelper("ns3::TcpSocketFactory", target).Install(node(path.back())).Get(0);
  sink->TraceConnectWithoutContext("Rx", MakeBoundCallback(received, connections.size()));
  connections.push_back({bytes});
}

int main() {
  Time::SetResolution(Time::PS);
  for (const auto& [name, value] : SETTINGS) {
    Config::SetDefault("ns3::" + name, StringValue(value));
  }

  for (std::string line; std::getline(std::cin, line);) {
    std::istringstream stream(line);
    std::vector<std::string> words{std::istream_iterator<std::string>(stream), {}};
    if (words.at(0) == "round-robin") {
      roundRobinNodes.insert(words.at(1));
    } else if (words.at(0) == "link") {
      addLink(words.at(1), words.at(2), std::stod(words.at(3)));
    } else {
      addConnection(std::stoll(words.at(1)), {words.begin() + 2, words.end()});
    }
  }

  Simulator::Stop(Seconds(10));
  Simulator::Run();
  for (const Connection& connection : connections) {
    std::cout << connection.seconds << "\n";
  }
  Simulator::Destroy();
}
